//! The option `http` of a method.

use syn::{Error, LitStr};

/// Every node has these paths, and they take precedence.
const TAKEN: [&str; 9] = [
    "/",
    "/livez",
    "/metrics",
    "/readyz",
    "/v1/command",
    "/v1/events",
    "/v1/openapi.json",
    "/v1/query",
    "/v1/status",
];

const TAKEN_PREFIXES: [&str; 3] = ["/v1/command/", "/v1/query/", "/page/"];

/// A further path of a method, such as `POST /accounts/{from}/payments`.
pub(crate) struct MethodRoute {
    pub(crate) literal: LitStr,
    pub(crate) verb: String,
    pub(crate) path: String,
}

impl MethodRoute {
    pub(crate) fn parse(literal: LitStr, is_query: bool, arguments: &[&str]) -> syn::Result<Self> {
        let fail = |text: String| Err(Error::new_spanned(&literal, text));
        let text = literal.value();
        let Some((verb, path)) = text.split_once(' ').filter(|(_, path)| path.starts_with('/'))
        else {
            return fail("write a method and a path, such as \"POST /accounts/{from}\"".to_owned());
        };
        if is_query && verb != "GET" {
            return fail("a query changes nothing: write `GET`".to_owned());
        }
        if !is_query && !["POST", "PUT", "PATCH", "DELETE"].contains(&verb) {
            return fail("a command needs `POST`, `PUT`, `PATCH` or `DELETE`".to_owned());
        }
        if TAKEN.contains(&path) || TAKEN_PREFIXES.iter().any(|prefix| path.starts_with(prefix)) {
            return fail("every node has this path already: choose another one".to_owned());
        }
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._~".contains(c);
        let mut used = Vec::new();
        for segment in path.split('/') {
            match placeholder_in(segment) {
                Some(name) if !arguments.contains(&name) => {
                    return fail(format!("the method has no argument `{name}`: name one of them"));
                }
                Some(name) if used.contains(&name) => {
                    return fail(format!("`{name}` occurs twice: keep one"));
                }
                Some(name) => used.push(name),
                None if segment.chars().all(is_plain) => {}
                None => {
                    return fail(format!(
                        "`{segment}` is no valid part of a path: write `{{argument}}`, or ASCII \
                         letters, digits and `-._~`"
                    ));
                }
            }
        }
        Ok(MethodRoute { verb: verb.to_owned(), path: path.to_owned(), literal })
    }

    /// Whether both match the same requests.
    pub(crate) fn collides_with(&self, other: &Self) -> bool {
        self.verb == other.verb && self.fixed_parts().eq(other.fixed_parts())
    }

    fn fixed_parts(&self) -> impl Iterator<Item = Option<&str>> {
        self.path.split('/').map(|segment| placeholder_in(segment).is_none().then_some(segment))
    }
}

fn placeholder_in(segment: &str) -> Option<&str> {
    segment.strip_prefix('{')?.strip_suffix('}')
}
