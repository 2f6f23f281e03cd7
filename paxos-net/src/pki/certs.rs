//! The files of certificates, and the errors of creating them.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use paxos_core::internal::without_bom;
use thiserror::Error;

use crate::pki::credentials::{self, Serial};
use crate::pki::git_ignore::{GIT_IGNORE, KEY_PATTERNS, keep_out_of_git};
use crate::pki::host_name::FURTHER_NAMES_MAX;

pub(crate) use crate::pki::leaf::{AUTHORITY_FILE, CERTIFICATE_FILE, EARLIER_FILE, KEY_FILE, Leaf};

/// Why certificates could not be created, saved or loaded.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum CertsError {
    /// The file exists already.
    #[error(
        "{path} exists already: to replace the certificate, first move the .pem files of its \
         folder away, and nothing else"
    )]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// A file or a folder could not be read or written.
    #[error("{path}: {error}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        error: io::Error,
    },
    /// The certificate or the key of the authority is invalid.
    #[error("{path}: not a usable certificate authority: {error}")]
    Unusable {
        /// The folder.
        path: PathBuf,
        /// The error.
        error: String,
    },
    /// The certificate was revoked, so it is not renewed.
    #[error(
        "{path}: the certificate was revoked, and someone else may have its key: move the .pem \
         files away, and create a new one with `certs new`"
    )]
    Revoked {
        /// The folder.
        path: PathBuf,
    },
    /// The files in the folder are invalid.
    #[error(transparent)]
    Credentials(#[from] crate::pki::credentials::CredentialsError),
    /// The identity has an invalid name.
    #[error(transparent)]
    Identity(#[from] crate::pki::identity::IdentityError),
    /// The certificate could not be created.
    #[error("cannot create a certificate: {0}")]
    Making(#[from] rcgen::Error),
    /// The certificate would have too many names.
    #[error("a node can have at most {FURTHER_NAMES_MAX} names besides its host: list fewer")]
    TooManyNames,
}

impl Leaf {
    /// Writes the three files to a folder that only its owner can access. Git ignores them.
    ///
    /// # Errors
    /// [`CertsError::Exists`], [`CertsError::Io`].
    pub fn save(&self, folder: &Path) -> Result<(), CertsError> {
        create_folder(folder)?;
        let names = [CERTIFICATE_FILE, KEY_FILE, AUTHORITY_FILE, EARLIER_FILE];
        let paths = names.map(|name| folder.join(name));
        if let Some(path) = paths.into_iter().find(|path| path.exists()) {
            return Err(CertsError::Exists { path });
        }
        write(&folder.join(KEY_FILE), &self.key, 0o600)?;
        write(&folder.join(CERTIFICATE_FILE), &self.certificate, 0o644)?;
        write(&folder.join(AUTHORITY_FILE), &self.authority, 0o644)
    }
}

/// The serial numbers of all certificates in a folder, that of the current one first.
///
/// # Errors
/// [`CertsError::Io`], [`CertsError::Credentials`].
pub fn serials(folder: &Path) -> Result<Vec<Serial>, CertsError> {
    let mut serials = Vec::new();
    let paths = [CERTIFICATE_FILE, EARLIER_FILE].map(|name| folder.join(name));
    for path in paths.iter().filter(|path| path.exists()) {
        let certificates = credentials::certificates(&read(path)?, path)?;
        serials.extend(certificates.iter().map(|certificate| credentials::serial(certificate)));
    }
    Ok(serials)
}

pub(crate) fn create_folder(path: &Path) -> Result<(), CertsError> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .and_then(|()| fs::set_permissions(path, Permissions::from_mode(0o700)))
        .map_err(|error| CertsError::Io { path: path.to_owned(), error })?;
    keep_out_of_git(path, KEY_PATTERNS)
        .map_err(|error| CertsError::Io { path: path.join(GIT_IGNORE), error })
}

pub(crate) fn read(path: &Path) -> Result<String, CertsError> {
    let text = fs::read_to_string(path).map(|text| without_bom(text.as_str()).to_owned());
    text.map_err(|error| CertsError::Io { path: path.to_owned(), error })
}

/// Replaces a file atomically.
pub(crate) fn replace(path: &Path, text: &str, mode: u32) -> Result<(), CertsError> {
    let new = path.with_extension("pem.new");
    fs::remove_file(&new).ok();
    write(&new, text, mode)?;
    let renamed = fs::rename(&new, path).and_then(|()| {
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
        File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
    });
    renamed.map_err(|error| CertsError::Io { path: path.to_owned(), error })
}

/// Creates the file with its final mode, so that other users can never read a key.
pub(crate) fn write(path: &Path, text: &str, mode: u32) -> Result<(), CertsError> {
    let written = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(path)
        .and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()));
    written.map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => CertsError::Exists { path: path.to_owned() },
        _ => CertsError::Io { path: path.to_owned(), error },
    })
}
