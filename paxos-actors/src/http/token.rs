//! The token of callers without a certificate. It follows its file.

use std::fs::{self, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use parking_lot::RwLock;
use paxos_core::internal::without_bom;
use paxos_net::internal::{PrivateFileError, open_private};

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
}

impl TokenFile {
    /// Reads the file in the folder of a node, if there is one.
    pub(super) fn open(folder: &Path) -> Result<Self, String> {
        let file = TokenFile { path: folder.join(TOKEN_FILE), contents: RwLock::new(Ok(None)) };
        undo_group_of_volume(folder, &file.path).ok();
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

    /// Whether there is such a file, and it cannot be read or is refused.
    pub(super) fn is_unusable(&self) -> bool {
        self.contents.read().is_err()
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
            Ok(Some(_)) => tracing::info!("HTTP accepts the token in {path}"),
            Ok(None) => tracing::info!("HTTP accepts no token, because {path} is gone"),
            Err(error) => tracing::warn!("HTTP accepts no token: {error}"),
        }
        *self.contents.write() = contents;
    }
}

impl StoredToken {
    fn new(text: String) -> Self {
        let token: String = lines(&text).filter(|line| !is_comment(line)).collect();
        StoredToken { text, token: (token.len() >= TOKEN_MIN).then_some(token) }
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
    let stored = parse(text)?;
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

/// When Kubernetes mounts a volume for an `fsGroup`, it lets that group read and write each file,
/// and marks each folder as set-group-ID. The node could then not start with its own token.
fn undo_group_of_volume(folder: &Path, file: &Path) -> io::Result<()> {
    let mode = |path| fs::metadata(path).map(|metadata| metadata.permissions().mode());
    if mode(folder)? & 0o2000 != 0 && mode(file)? & 0o777 == 0o660 {
        fs::set_permissions(file, Permissions::from_mode(0o600))?;
    }
    Ok(())
}

fn read(path: &Path) -> Result<Option<StoredToken>, String> {
    let text = open_private(path)
        .and_then(|file| Ok(io::read_to_string(file.take(2 * TOKEN_MAX as u64))?));
    let text = match text {
        Ok(text) => text,
        Err(PrivateFileError::Io(error)) if error.kind() == io::ErrorKind::NotFound => {
            return Ok(None);
        }
        Err(error) => return Err(format!("{}: {error}", path.display())),
    };
    parse(&text).map(Some).ok_or_else(|| {
        let path = path.display();
        format!("{path}: a token needs at least {TOKEN_MIN} characters, and at most {TOKEN_MAX}")
    })
}

/// `None` if the text is too short or too long.
fn parse(text: &str) -> Option<StoredToken> {
    let text = without_bom(text).trim();
    let has_valid_length = (TOKEN_MIN..=TOKEN_MAX).contains(&text.len());
    has_valid_length.then(|| StoredToken::new(text.to_owned()))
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
            assert_eq!(StoredToken::new(token.clone()).flaw(), None);
            let text = format!("{start}{between}{end}");
            let stored = StoredToken::new(text.clone());
            assert!(stored.forms().next() == Some(&*token) && stored.flaw().is_some());
            assert_eq!(stored.forms().any(|form| form == text), !text.contains('#'));
        }
    }

    #[test]
    fn a_token_that_others_can_read_is_refused_at_the_start_and_later() {
        const TOKEN: &str = "0123456789abcdef";
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(TOKEN_FILE);
        let chmod = |path, mode| fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
        fs::write(&path, TOKEN).unwrap();
        chmod(&*path, 0o660);
        assert!(TokenFile::open(folder.path()).err().unwrap().contains("chmod 600"));

        // A volume of Kubernetes has these modes.
        chmod(folder.path(), 0o2770);
        let file = TokenFile::open(folder.path()).unwrap();
        assert!(file.accepts(TOKEN));
        chmod(&path, 0o644);
        file.reload();
        assert!(!file.accepts(TOKEN) && TokenFile::open(folder.path()).is_err());
    }

    #[test]
    fn a_comment_is_never_a_token() {
        for text in ["# 0123456789abcdef", "#0123456789abcdef", "# the token of May\nshort"] {
            let stored = StoredToken::new(text.to_owned());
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
            let stored = StoredToken::new(text.to_owned());
            assert!(stored.forms().all(|form| form == text) && stored.flaw().is_some(), "{text}");
        }
    }
}
