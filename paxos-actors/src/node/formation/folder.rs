//! The folder of a node with a list of peers: its data, and the files that it generates.
//!
//! A waiting host examines its folder again in each round, because a volume can be mounted late.

use std::fmt::Display;
use std::fs::{self, File, Permissions};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use paxos_core::internal::ClusterId;
use paxos_net::internal::{KEY_PATTERNS, SecretAuthority, keep_out_of_git};

use super::founding::STAGING;
use crate::config::cluster_file::ClusterFile;
use crate::config::folders::CLUSTER_FILE;
use crate::config::start_error::StartError;
use crate::log::{
    DataIdentity, Directory, IDENTITY, OpenError, Staging, read_any_identity, replace_file,
};
use crate::node::lost_directory::has_remains;

/// The first line of a cluster file that a node may overwrite.
const GENERATED: &str = "# The node writes this file from its PAXOS_ variables. Edits are lost.\n";

const TEMPORARY: &str = ".generated.tmp";

pub(super) struct NodeFolder {
    pub(super) path: PathBuf,
    pub(super) data: PathBuf,
}

/// What the data directory has.
pub(super) enum FolderContent {
    Data(Box<DataIdentity>),
    /// It has no readable identity, for this reason. It may have other files.
    Lost(StartError),
    /// Its volume seems not to be mounted: see [`NodeFolder::missing_volume`].
    Missing,
}

impl NodeFolder {
    /// Checks the folder, and removes the rest of an interrupted founding. A volume can be mounted
    /// at any time, so each call looks at everything again.
    pub(super) fn content(&self) -> Result<FolderContent, StartError> {
        self.refuse_other_folders()?;
        if self.missing_volume().is_some() {
            return Ok(FolderContent::Missing);
        }
        // Kubernetes lets the group write to a volume. The start reports other errors.
        fs::set_permissions(&self.data, Permissions::from_mode(0o700)).ok();
        let claim = self.data.join(format!("{}{STAGING}.lock", Staging::PREFIX));
        if claim.exists() && !self.data.join(IDENTITY).exists() {
            Staging::claim(&self.data, STAGING).map_err(|error| unwritable(&self.data, error))?;
        }
        match read_any_identity(&mut Directory::new(&self.data)) {
            Ok((identity, _)) => Ok(FolderContent::Data(Box::new(identity))),
            Err(error @ OpenError::DamagedIdentity { .. }) => Ok(FolderContent::Lost(error.into())),
            Err(error @ (OpenError::MissingData { .. } | OpenError::NoIdentity { .. })) => {
                has_remains(&self.data)?;
                Ok(FolderContent::Lost(error.into()))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// What shows that a volume is not mounted, as words that follow "this host".
    pub(super) fn missing_volume(&self) -> Option<String> {
        let parent = self.data.parent().map(|parent| Path::new(".").join(parent));
        let lacks = |variable, path: &Path| {
            let path = path.display();
            Some(format!(
                "has no folder {path} for {variable}: mount its volume, or create it for a new node"
            ))
        };
        if !self.path.is_dir() {
            return lacks("PAXOS_DIR", &self.path);
        }
        if parent.is_some_and(|parent| !parent.is_dir()) {
            return lacks("PAXOS_DATA_DIR", self.data.parent()?);
        }
        // A host creates its data directory before it writes that file.
        (self.path.join(CLUSTER_FILE).exists() && !self.data.exists()).then(|| {
            format!(
                "has been a member, but its data directory {} is missing: mount its volume, or \
                 correct PAXOS_DATA_DIR. If the data is lost, create that directory",
                self.data.display()
            )
        })
    }

    /// Invariant: a directory that is damaged or unreadable is never empty.
    pub(super) fn is_empty(&self) -> bool {
        matches!(has_remains(&self.data), Ok(false))
    }

    /// These bytes differ between two lives, and between the data of two nodes.
    pub(super) fn identity_bytes(&self) -> Option<Vec<u8>> {
        fs::read(self.data.join(IDENTITY)).ok()
    }

    /// The cluster file of the last run, if there is one.
    pub(super) fn cluster_file(&self) -> Result<Option<ClusterFile>, StartError> {
        let path = self.path.join(CLUSTER_FILE);
        Ok(path.exists().then(|| ClusterFile::load(&path)).transpose()?)
    }

    /// The cluster of which this host has been a member.
    pub(super) fn named_cluster(&self) -> Result<Option<ClusterId>, StartError> {
        Ok(self.cluster_file()?.map(|file| file.cluster))
    }

    /// A crash must not leave a cluster file without this directory, or the host would wait for a
    /// volume.
    pub(super) fn create_data_directory(&self) -> Result<(), StartError> {
        if !self.data.exists() {
            Directory::create(&self.data).map_err(OpenError::Disk)?;
        }
        Ok(())
    }

    /// Lets git ignore the generated files. Errors do not count, so that a node can start on a full
    /// disk.
    pub(super) fn keep_out_of_git(&self) {
        let cluster_file = format!("/{CLUSTER_FILE}");
        keep_out_of_git(&self.path, &[KEY_PATTERNS, &[&cluster_file]].concat()).ok();
    }

    /// An unchanged file is not written, so that a node can start on a full disk.
    pub(super) fn write_cluster_file(&self, file: &ClusterFile) -> Result<(), StartError> {
        let text = format!("{GENERATED}{}", file.to_toml()).into_bytes();
        if first_bytes(&self.path.join(CLUSTER_FILE), text.len() + 1).as_ref() == Some(&text) {
            return Ok(());
        }
        replace_file(&mut Directory::new(&self.path), TEMPORARY, CLUSTER_FILE, &text)
            .map_err(|error| unwritable(&self.path, error))
    }

    fn refuse_other_folders(&self) -> Result<(), StartError> {
        let file = self.path.join(CLUSTER_FILE);
        if first_bytes(&file, GENERATED.len()).is_some_and(|line| line != GENERATED.as_bytes()) {
            return Err(StartError::Peers(format!(
                "PAXOS_DIR: no node has generated {}. Name the folder of one node, or move that \
                 file away and put its settings into PAXOS_SETTINGS",
                file.display()
            )));
        }
        if !file.exists()
            && let Some(foreign) = SecretAuthority::foreign_file(&self.path)
        {
            return Err(StartError::Peers(format!(
                "PAXOS_DIR: no node has generated {}. Name the folder of one node, or move that \
                 file away",
                foreign.display()
            )));
        }
        let real_path = |path| fs::canonicalize(path).ok();
        let is_shared = self.path.is_dir() && real_path(&self.path) == real_path(&self.data);
        match (self.path.join(IDENTITY).exists(), is_shared) {
            (true, false) => Err(StartError::Peers(format!(
                "PAXOS_DIR: {} is a data directory. Name the folder that has it as `data`",
                self.path.display()
            ))),
            // A new data directory has no room for the generated files.
            (false, true) => Err(StartError::Peers(
                "PAXOS_DATA_DIR: it names the same folder as PAXOS_DIR. Remove it, so that the \
                 data is in `data` of that folder"
                    .to_owned(),
            )),
            _ => Ok(()),
        }
    }
}

fn first_bytes(path: &Path, count: usize) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path).ok()?.take(count as u64).read_to_end(&mut bytes).ok()?;
    Some(bytes)
}

fn unwritable(folder: &Path, error: impl Display) -> StartError {
    StartError::PeerFiles(format!("cannot write to {}: {error}", folder.display()))
}
