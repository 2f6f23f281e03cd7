//! What `certs` does for a cluster with a secret, where nodes issue their own certificates.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use paxos_actors::internal::check_is_empty;
use paxos_actors::node::bootstrap::{AUTHORITY_FOLDER, CLUSTER_FILE};
use paxos_net::internal::{
    ANY_CLUSTER, Identity, IdentityRole, KeyKind, LEAF_LIFE, SecretAuthority, derive_authority,
};
use paxos_net::{ClientError, ClusterSecret, Credentials, Variables};

use crate::cli::exit::{Exit, Fault};
use crate::cli::options::Common;

/// The file with the value of `PAXOS_CREDENTIAL`.
pub(super) const CREDENTIAL_FILE: &str = "credential";

/// Writes the certificate of a user into a new folder, also as one line. It needs no cluster.
pub(super) fn issue(role: IdentityRole, life: Duration, folder: &Path) -> anyhow::Result<()> {
    let leaf = authority()?.issue(&Identity { cluster: ANY_CLUSTER, role }, life)?;
    leaf.save(folder)?;
    let mut file = File::options();
    file.write(true).create(true).truncate(true).mode(0o600);
    writeln!(
        file.open(folder.join(CREDENTIAL_FILE))?,
        "{}",
        Credentials::of_leaf(&leaf)?.to_line()
    )?;
    Ok(())
}

/// Writes the files that `init` would have left with the operator.
pub(super) fn export(common: &Common, folder: &Path) -> anyhow::Result<()> {
    let authority = authority()?;
    check_is_empty(folder, &[])?;
    let file = common.cluster_file()?;
    authority.authority().save(&folder.join(AUTHORITY_FOLDER))?;
    let users = [
        ("client", Identity::client(file.cluster, "client")?),
        ("admin", Identity::admin(file.cluster, "admin")?),
    ];
    for (name, identity) in users {
        authority.issue(&identity, LEAF_LIFE)?.save(&folder.join(name))?;
    }
    Ok(fs::write(folder.join(CLUSTER_FILE), file.to_toml())?)
}

/// The error of a subcommand that edits the folder `ca/`.
pub(super) fn needs_no_files(instead: &str) -> anyhow::Error {
    let text = format!("with PAXOS_PEERS, {instead}. For the files of `init`, give --cluster");
    Fault::usage(text).into()
}

fn authority() -> anyhow::Result<SecretAuthority> {
    let secret =
        ClusterSecret::from_variables(Variables::ENVIRONMENT).map_err(ClientError::from)?;
    let missing = || Fault::new(Exit::Certificate, "only PAXOS_SECRET can issue certificates");
    Ok(derive_authority(&secret.ok_or_else(missing)?, KeyKind::default())?)
}
