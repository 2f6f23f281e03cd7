//! The URL of a node's HTTP server at a proxy, and the origins of pages that may call it.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The first segments of the paths that every server has. A path that begins with one of them could
/// not be told from a request without it.
const RESERVED: [&str; 5] = ["v1", "page", "metrics", "livez", "readyz"];

/// A scheme, a host and a port, as a browser sends them: `https://app.example.org`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct WebOrigin(String);

/// An origin with an optional path: `https://example.org/store`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct PublicUrl {
    origin: WebOrigin,
    path: String,
}

impl WebOrigin {
    /// The origin in lower case, without a default port.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether a `Host` header names its host. Proxies often drop the port.
    pub(crate) fn has_host(&self, header: &str) -> bool {
        let (_, own) = self.0.split_once("://").unwrap_or_default();
        split_port(own).0.eq_ignore_ascii_case(split_port(header).0)
    }
}

impl PublicUrl {
    /// Its origin.
    #[doc(hidden)]
    pub fn origin(&self) -> &WebOrigin {
        &self.origin
    }

    /// Its path, without a slash at the end. It can be empty.
    pub fn path(&self) -> &str {
        &self.path
    }
}

impl Serialize for PublicUrl {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl FromStr for PublicUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || "write a URL such as \"https://example.org/store\", in ASCII".to_owned();
        let (scheme, rest) = text.trim().split_once("://").ok_or_else(invalid)?;
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let scheme = scheme.to_ascii_lowercase();
        let authority = authority.to_ascii_lowercase();
        let default_port = match scheme.as_str() {
            "http" => 80,
            "https" => 443,
            _ => return Err(invalid()),
        };
        let (host, port) = split_port(&authority);
        let port = port.map_or(Ok(default_port), str::parse::<u16>).map_err(|_| invalid())?;
        let path = path.strip_suffix('/').unwrap_or(path);
        if !is_host(host) || !path.split('/').skip(1).all(is_segment) {
            return Err(invalid());
        }
        if let Some(first) = path.split('/').nth(1).filter(|first| RESERVED.contains(first)) {
            return Err(format!("the server has its own path /{first}: choose another one"));
        }
        let port = if port == default_port { String::new() } else { format!(":{port}") };
        Ok(PublicUrl {
            origin: WebOrigin(format!("{scheme}://{host}{port}")),
            path: path.to_owned(),
        })
    }
}

impl FromStr for WebOrigin {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let url = text.parse::<PublicUrl>().ok().filter(|url| url.path.is_empty());
        let invalid = "write an origin such as \"https://app.example.org\", without a path or `*`";
        url.map(|url| url.origin).ok_or_else(|| invalid.to_owned())
    }
}

impl TryFrom<String> for PublicUrl {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl TryFrom<String> for WebOrigin {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl fmt::Display for PublicUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.origin.0, self.path)
    }
}

fn split_port(authority: &str) -> (&str, Option<&str>) {
    match authority.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, Some(port)),
        _ => (authority, None),
    }
}

fn is_host(host: &str) -> bool {
    match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => is_segment(host),
    }
}

/// Whether a text needs no escapes in a URL, so that every proxy and browser keeps it as it is.
fn is_segment(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    !["", ".", ".."].contains(&text) && text.bytes().all(is_plain)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn urls_get_the_form_that_browsers_send() {
        for (text, expected) in [
            ("HTTPS://Example.ORG:443/Apps/store/", "https://example.org/Apps/store"),
            ("http://[::1]:8080/", "http://[::1]:8080"),
            ("http://[::1]", "http://[::1]"),
        ] {
            assert_eq!(text.parse::<PublicUrl>().unwrap().to_string(), expected);
        }
    }

    #[test]
    fn what_would_be_misread_is_refused() {
        for rest in ["", "a@h", "h:99999", "h/a?b", "h/a#b", "h//a", "h/../a", "h/v1", "*.org"] {
            assert!(format!("https://{rest}").parse::<PublicUrl>().is_err(), "{rest}");
        }
        for text in ["*", "null", "example.org", "https://example.org/app"] {
            assert!(text.parse::<WebOrigin>().is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_printed_url_is_the_same_url(text in r"https?://[aB1.:/\[\]é ]{0,12}") {
            if let Ok(url) = text.parse::<PublicUrl>() {
                prop_assert_eq!(url.to_string().parse(), Ok(url));
            }
        }
    }
}
