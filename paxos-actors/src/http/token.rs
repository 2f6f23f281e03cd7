//! The token of callers without a certificate. It follows its file.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use parking_lot::RwLock;

use super::response_headers::AcceptedSchemes;

/// The file with the token, in the folder of the node.
const TOKEN_FILE: &str = "http-token";

/// The length of the token in bytes.
const TOKEN_MIN: usize = 16;
const TOKEN_MAX: usize = 16 << 10;

/// The file, and what it held when it was last read.
pub(super) struct TokenFile {
    path: PathBuf,
    /// `Ok(None)` without a file. After an error, no token is valid.
    contents: RwLock<Result<Option<StoredToken>, String>>,
}

#[derive(PartialEq)]
struct StoredToken {
    /// The whole file. A password of the scheme `Basic` can carry any text without comments.
    text: String,
    /// Its lines without comments and line breaks; `None` if that is too short.
    token: Option<String>,
    others_can_read: bool,
}

impl TokenFile {
    /// Reads the file in the folder of a node, if there is one.
    pub(super) fn open(folder: &Path) -> Result<Self, String> {
        let file = TokenFile { path: folder.join(TOKEN_FILE), contents: RwLock::new(Ok(None)) };
        file.store(Ok(read(&file.path)?));
        Ok(file)
    }

    /// Fails without a token, because the server would refuse every caller.
    pub(super) fn require(&self) -> Result<(), String> {
        match &*self.contents.read() {
            Ok(Some(_)) => Ok(()),
            _ => Err(format!(
                "the settings require a token, and {} is missing: create it, for example with \
                 `openssl rand -hex 32`, and use the same one on all nodes",
                self.path.display()
            )),
        }
    }

    /// Reads the file again. It can block.
    pub(super) fn reload(&self) {
        self.store(read(&self.path));
    }

    /// Whether there is such a file, even without a valid token.
    pub(super) fn exists(&self) -> bool {
        !matches!(*self.contents.read(), Ok(None))
    }

    pub(super) fn accepts(&self, sent: &str) -> bool {
        let Ok(Some(stored)) = &*self.contents.read() else { return false };
        stored.forms().any(|form| is_equal(sent, form))
    }

    pub(super) fn schemes(&self) -> AcceptedSchemes {
        let Ok(Some(stored)) = &*self.contents.read() else { return AcceptedSchemes::default() };
        AcceptedSchemes {
            basic: stored.forms().next().is_some(),
            bearer: stored.forms().any(fits_header),
        }
    }

    fn store(&self, contents: Result<Option<StoredToken>, String>) {
        if *self.contents.read() == contents {
            return;
        }
        let path = self.path.display();
        if let Ok(Some(stored)) = &contents
            && let Some(flaw) = stored.flaw()
        {
            tracing::warn!(
                "{path} {flaw}. Store only a token, as `openssl rand -hex 32` prints it"
            );
        }
        match &contents {
            Ok(Some(stored)) if stored.forms().next().is_none() => {
                tracing::info!("HTTP accepts no token, because {path} has none");
            }
            Ok(Some(stored)) if stored.others_can_read => {
                tracing::warn!("other users can read the token in {path}: run chmod o-r on it");
            }
            Ok(Some(_)) => tracing::info!("HTTP accepts the token in {path}"),
            Ok(None) => tracing::info!("HTTP accepts no token, because {path} is gone"),
            Err(error) => tracing::warn!("HTTP accepts no token: {error}"),
        }
        *self.contents.write() = contents;
    }
}

impl StoredToken {
    fn new(text: String, others_can_read: bool) -> Self {
        let token: String = lines(&text).filter(|line| !is_comment(line)).collect();
        StoredToken { text, token: (token.len() >= TOKEN_MIN).then_some(token), others_can_read }
    }

    /// A comment is never a part of a token. Otherwise the holder of a token that was commented out
    /// could put `# ` before it.
    fn forms(&self) -> impl Iterator<Item = &str> {
        let whole = (!lines(&self.text).any(is_comment)).then_some(&self.text);
        self.token.iter().chain(whole).map(String::as_str)
    }

    /// Why the token may not be what its author expects.
    fn flaw(&self) -> Option<&'static str> {
        // The characters of RFC 6750, section 2.1.
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~+/".contains(&byte);
        if self.forms().next().is_none() {
            Some("has no token of at least 16 characters beside its comments")
        } else if !self.forms().any(fits_header) {
            Some("has no token that a header `Authorization: Bearer` can carry")
        } else if self.token.as_ref().is_some_and(|token| *token != self.text) {
            Some("has several lines. Those that do not begin with # are joined into one token")
        } else if !self.text.trim_end_matches('=').bytes().all(is_allowed) {
            Some("has spaces, quotes or other unusual characters. They are a part of the token")
        } else {
            None
        }
    }
}

/// For the fuzzer: the tokens that a file with this text makes valid, and the warning about it.
pub fn tokens_in(text: &str) -> Option<(Vec<String>, Option<&'static str>)> {
    let stored = parse(text, false)?;
    Some((stored.forms().map(str::to_owned).collect(), stored.flaw()))
}

fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.split(['\n', '\r']).map(str::trim)
}

fn is_comment(line: &str) -> bool {
    line.starts_with('#')
}

fn fits_header(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic() || b" \t".contains(&byte))
}

fn read(path: &Path) -> Result<Option<StoredToken>, String> {
    let text_and_mode = File::open(path).and_then(|file| {
        let mode = file.metadata()?.permissions().mode();
        Ok((io::read_to_string(file.take(2 * TOKEN_MAX as u64))?, mode))
    });
    let (text, mode) = match text_and_mode {
        Ok(found) => found,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(format!("{}: {error}", path.display())),
    };
    parse(&text, mode & 0o004 != 0).map(Some).ok_or_else(|| {
        let path = path.display();
        format!("{path}: a token needs at least {TOKEN_MIN} characters, and at most {TOKEN_MAX}")
    })
}

/// `None` if the text is too short or too long.
fn parse(text: &str, others_can_read: bool) -> Option<StoredToken> {
    let text = text.trim_start_matches('\u{feff}').trim();
    let has_valid_length = (TOKEN_MIN..=TOKEN_MAX).contains(&text.len());
    has_valid_length.then(|| StoredToken::new(text.to_owned(), others_can_read))
}

/// Compares two secrets in a time that does not depend on where they differ.
pub(super) fn is_equal(sent: &str, secret: &str) -> bool {
    let different = |(a, b): (u8, u8)| a ^ b;
    sent.len() == secret.len()
        && sent.bytes().zip(secret.bytes()).map(different).fold(0, |all, one| all | one) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn comments_and_line_breaks_are_no_part_of_the_token(
            start in "[a-zA-Z0-9+/]{8,64}",
            end in "[a-zA-Z0-9+/]{8,64}={0,2}",
            between in "\r?\n( *#[ -~]*\r?\n)*",
        ) {
            let token = format!("{start}{end}");
            assert_eq!(StoredToken::new(token.clone(), false).flaw(), None);
            let text = format!("{start}{between}{end}");
            let stored = StoredToken::new(text.clone(), false);
            assert!(stored.forms().next() == Some(&*token) && stored.flaw().is_some());
            assert_eq!(stored.forms().any(|form| form == text), !text.contains('#'));
        }
    }

    #[test]
    fn a_comment_is_never_a_token() {
        for text in ["# 0123456789abcdef", "#0123456789abcdef", "# the token of May\nshort"] {
            let stored = StoredToken::new(text.to_owned(), false);
            assert!(stored.forms().next().is_none() && stored.flaw().is_some(), "{text}");
        }
    }

    #[test]
    fn an_unusual_file_stays_valid_as_a_whole_and_gets_a_warning() {
        for text in [
            "0123456789abcdef # of May",
            "TOKEN=0123456789abcdef",
            "\"0123456789abcdef\"",
            "0123456789abcdefä",
        ] {
            let stored = StoredToken::new(text.to_owned(), false);
            assert!(stored.forms().all(|form| form == text) && stored.flaw().is_some(), "{text}");
        }
    }
}
