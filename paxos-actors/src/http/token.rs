//! The token of callers without a certificate. It follows its file.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use parking_lot::RwLock;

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
    token: String,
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

    pub(super) fn accepts(&self, sent: &str) -> bool {
        matches!(&*self.contents.read(), Ok(Some(stored)) if is_equal(sent, &stored.token))
    }

    fn store(&self, contents: Result<Option<StoredToken>, String>) {
        if *self.contents.read() == contents {
            return;
        }
        let path = self.path.display();
        match &contents {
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
    let token = text.trim_start_matches('\u{feff}').trim().to_owned();
    if !(TOKEN_MIN..=TOKEN_MAX).contains(&token.len()) {
        let path = path.display();
        return Err(format!(
            "{path}: a token needs at least {TOKEN_MIN} characters, and at most {TOKEN_MAX}"
        ));
    }
    Ok(Some(StoredToken { token, others_can_read: mode & 0o004 != 0 }))
}

/// Compares two secrets in a time that does not depend on where they differ.
pub(super) fn is_equal(sent: &str, secret: &str) -> bool {
    let different = |(a, b): (u8, u8)| a ^ b;
    sent.len() == secret.len()
        && sent.bytes().zip(secret.bytes()).map(different).fold(0, |all, one| all | one) == 0
}
