//! The folder of a node with a list of peers: its data, and the files that it generates.

use std::fmt::Display;
use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use paxos_core::{ClusterId, Slot};
use paxos_net::{HostName, Identity};
use serde::{Deserialize, Serialize};

use super::founding::STAGING;
use super::plan::FormationPlan;
use crate::config::cluster_file::ClusterFile;
use crate::config::folders::CLUSTER_FILE;
use crate::config::start_error::StartError;
use crate::log::{
    DataIdentity, Directory, Disk, IDENTITY, OpenError, Staging, read_any_identity, replace_file,
};
use crate::node::lost_directory::has_remains;

/// The first line of a cluster file that a node may overwrite.
const GENERATED: &str = "# The node writes this file from its PAXOS_ variables. Edits are lost.\n";

const PROMOTION_FILE: &str = "promotion.json";
const TEMPORARY: &str = ".generated.tmp";

#[derive(Clone)]
pub(super) struct NodeFolder {
    pub(super) path: PathBuf,
    pub(super) data: PathBuf,
}

/// What the data directory has.
pub(super) enum FolderContent {
    Data(Box<DataIdentity>),
    /// It has no readable identity, for this reason. It may have other files.
    Lost(StartError),
}

/// A node that has added itself to a cluster wants to vote. It removes this file once it does, so
/// that it never undoes a later `members demote`.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct PromotionIntent {
    pub(super) cluster: ClusterId,
    /// The first slot of the membership that it has asked to change, unless that has failed.
    pub(super) requested: Option<Slot>,
}

impl NodeFolder {
    /// Checks the folder, and removes the rest of an interrupted founding.
    pub(super) fn open(path: PathBuf, data: PathBuf) -> Result<Self, StartError> {
        if !path.is_dir() {
            return Err(StartError::Peers(format!(
                "PAXOS_DIR: there is no folder {}. Mount its volume, or create it for a new node",
                path.display()
            )));
        }
        if let Some(parent) = data.parent().filter(|parent| !Path::new(".").join(parent).is_dir()) {
            return Err(StartError::Peers(format!(
                "PAXOS_DATA_DIR: there is no folder {}. Mount its volume, or create it for a new \
                 node",
                parent.display()
            )));
        }
        let folder = NodeFolder { path, data };
        let file = folder.path.join(CLUSTER_FILE);
        if fs::read(&file).is_ok_and(|text| !text.starts_with(GENERATED.as_bytes())) {
            return Err(StartError::Peers(format!(
                "PAXOS_DIR: no node has generated {}. Name the folder of one node, or move that \
                 file away and put its settings into PAXOS_SETTINGS",
                file.display()
            )));
        }
        if folder.path.join(IDENTITY).exists() && folder.path != folder.data {
            return Err(StartError::Peers(format!(
                "PAXOS_DIR: {} is a data directory. Name the folder that has it as `data`",
                folder.path.display()
            )));
        }
        if folder.data.is_dir() {
            // Kubernetes lets the group write to a volume. The start reports other errors.
            fs::set_permissions(&folder.data, Permissions::from_mode(0o700)).ok();
            if !folder.data.join(IDENTITY).exists() {
                Staging::claim(&folder.data, STAGING)
                    .map_err(|error| unwritable(&folder.data, error))?;
            }
        }
        Ok(folder)
    }

    pub(super) fn content(&self) -> Result<FolderContent, StartError> {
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

    /// Invariant: a directory that is damaged or unreadable is never empty.
    pub(super) fn is_empty(&self) -> bool {
        matches!(has_remains(&self.data), Ok(false))
    }

    /// The cluster file of the last run, if there is one.
    pub(super) fn cluster_file(&self) -> Option<ClusterFile> {
        ClusterFile::load(&self.path.join(CLUSTER_FILE)).ok()
    }

    pub(super) fn write_cluster_file(&self, file: &ClusterFile) -> Result<(), StartError> {
        self.write(CLUSTER_FILE, format!("{GENERATED}{}", file.to_toml()).as_bytes())
    }

    pub(super) fn write_certificate(
        &self,
        plan: &FormationPlan,
        identity: &Identity,
        address: &str,
    ) -> Result<(), StartError> {
        let names: Vec<_> =
            HostName::of_address(address).into_iter().chain(plan.config.names.clone()).collect();
        let written = plan.authority.keep_current(&self.path, identity, &names);
        written.map_err(|error| {
            StartError::PeerFiles(format!("cannot write the certificate: {error}"))
        })
    }

    pub(super) fn intent(&self) -> Option<PromotionIntent> {
        serde_json::from_slice(&fs::read(self.path.join(PROMOTION_FILE)).ok()?).ok()
    }

    pub(super) fn store_intent(&self, intent: PromotionIntent) -> Result<(), StartError> {
        self.write(PROMOTION_FILE, &serde_json::to_vec(&intent).expect("an intent is plain data"))
    }

    pub(super) fn remove_intent(&self) -> Result<(), StartError> {
        match fs::remove_file(self.path.join(PROMOTION_FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(unwritable(&self.path, error)),
            Ok(()) => {
                Directory::new(&self.path).sync_dir().map_err(|error| unwritable(&self.path, error))
            }
        }
    }

    /// An unchanged file is not written, so that a node can start on a full disk.
    fn write(&self, name: &str, text: &[u8]) -> Result<(), StartError> {
        if fs::read(self.path.join(name)).is_ok_and(|stored| stored == text) {
            return Ok(());
        }
        replace_file(&mut Directory::new(&self.path), TEMPORARY, name, text)
            .map_err(|error| unwritable(&self.path, error))
    }
}

fn unwritable(folder: &Path, error: impl Display) -> StartError {
    StartError::PeerFiles(format!("cannot write to {}: {error}", folder.display()))
}
