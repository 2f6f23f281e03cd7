//! `certs`: creates, shows, renews and revokes certificates. Changes need only the folder `ca/`
//! beside the cluster file, or the secret, and no running cluster.

mod of_secret;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand, ValueEnum};
use paxos_actors::config::ClusterFile;
use paxos_actors::internal::node_folder;
use paxos_actors::node::bootstrap::AUTHORITY_FOLDER;
use paxos_core::NodeId;
use paxos_net::internal::{
    ANY_CLUSTER, Authority, CERTIFICATE_FILE, CertificateReport, ExpiryWarning, HostName, Identity,
    IdentityRole, LEAF_LIFE, Serial, certs,
};
use paxos_net::{CertsError, Credentials};
use serde::Serialize;

use self::of_secret::{CREDENTIAL_FILE, needs_no_files};
use crate::cli::exit::{Exit, Fault};
use crate::cli::options::{ClusterOption, Common};
use crate::cli::output::Output;

const DAY: Duration = Duration::from_secs(24 * 3600);

const SHOW_EXAMPLES: &str = "\
Examples:
  {app} certs show
  {app} certs show --cluster my-cluster/cluster.toml
  {app} certs show -o json";

const NEW_EXAMPLES: &str = "\
Examples:
  {app} certs new client alice
  {app} certs new monitor metrics --days 30
  {app} certs new node 3 --names counter.example.org --cluster my-cluster/cluster.toml";

const RENEW_EXAMPLES: &str = "\
Examples:
  {app} certs renew --all --cluster my-cluster/cluster.toml
  {app} certs renew node-1 node-2 --names counter.example.org,192.0.2.7
  {app} certs renew admin --days 90";

const REVOKE_EXAMPLES: &str = "\
Examples:
  {app} certs revoke 5c21a0e4e30c4f08a1d1c2b9f0e6d7a3
  {app} certs revoke 5c21a0e4e30c4f08a1d1c2b9f0e6d7a3 --cluster my-cluster/cluster.toml
  {app} certs show";

const REPLACE_CA_EXAMPLES: &str = "\
Examples:
  {app} certs replace-ca --cluster my-cluster/cluster.toml
  {app} certs renew --all --cluster my-cluster/cluster.toml
  {app} certs retire-ca --cluster my-cluster/cluster.toml";

const EXPORT_EXAMPLES: &str = "\
Examples:
  {app} certs export my-cluster
  {app} certs new node 1 --cluster my-cluster/cluster.toml
  {app} certs replace-ca --cluster my-cluster/cluster.toml";

/// The arguments of `certs`.
#[derive(Args, Debug)]
pub struct CertsCommand {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the certificates beside the cluster file and those that running nodes use
    ///
    /// Each line ends with the serial number. If a running node uses another certificate than its
    /// folder here contains, copy the folder's cert.pem and ca.pem to the node.
    #[command(after_help = SHOW_EXAMPLES)]
    Show {
        #[command(flatten)]
        common: Common,
    },
    /// Create a certificate for a user or a node, in a folder beside the cluster file
    ///
    /// The name identifies the user, for example as the author of messages. Commands use the
    /// certificate with --identity FOLDER. A node needs a new certificate only if its old one was
    /// lost or revoked: `init` and `members add` create the first one.
    ///
    /// With PAXOS_PEERS and PAXOS_SECRET, the folder is created in the current one. Its file
    /// `credential` has the value for PAXOS_CREDENTIAL, which is valid in every cluster with that
    /// secret.
    #[command(after_help = NEW_EXAMPLES)]
    New {
        /// What the certificate allows
        #[arg(value_enum)]
        kind: Kind,
        /// The name of the user and of the folder, or the number of the node
        name: String,
        #[command(flatten)]
        validity: Validity,
        #[command(flatten)]
        names: FurtherNames,
        #[command(flatten)]
        at: ClusterOption,
    },
    /// Renew certificates, also those that have expired
    ///
    /// The keys stay the same. Copy the new cert.pem to the folder of each node: it is used within
    /// seconds, without a restart.
    #[command(after_help = RENEW_EXAMPLES)]
    Renew {
        /// Folders beside the cluster file, such as node-1 or client
        #[arg(required_unless_present = "all")]
        folders: Vec<PathBuf>,
        /// Renew every certificate beside the cluster file
        #[arg(long, conflicts_with = "folders")]
        all: bool,
        #[command(flatten)]
        validity: Validity,
        #[command(flatten)]
        names: FurtherNames,
        #[command(flatten)]
        at: ClusterOption,
    },
    /// Revoke certificates, for example after a key was stolen
    ///
    /// Also revokes earlier certificates with the same key, which `certs renew` has replaced.
    /// Updates ca.pem in every folder beside the cluster file. Copy it to the folder of each node:
    /// within seconds, the node closes the connections of revoked certificates and accepts no new
    /// ones.
    #[command(after_help = REVOKE_EXAMPLES)]
    Revoke {
        /// Serial numbers, as shown by `certs show`
        #[arg(required = true)]
        serials: Vec<Serial>,
        #[command(flatten)]
        at: ClusterOption,
    },
    /// Replace the certificate authority, while the cluster works
    ///
    /// After this command, copy ca.pem to the folder of each node and user: they then trust the old
    /// authority and the new one. Then run `certs renew --all`, and copy cert.pem to the same
    /// folders. Finally run `certs retire-ca`, and copy ca.pem again. Complete each step on all
    /// hosts before the next one. `certs show` lists what running nodes use.
    #[command(after_help = REPLACE_CA_EXAMPLES)]
    ReplaceCa {
        #[command(flatten)]
        at: ClusterOption,
    },
    /// Stop trusting the old certificate authority, after `certs replace-ca`
    #[command(after_help = REPLACE_CA_EXAMPLES)]
    RetireCa {
        #[command(flatten)]
        at: ClusterOption,
    },
    /// Write the authority of PAXOS_SECRET and a cluster file, to continue without the secret
    ///
    /// The folder gets ca/, client/, admin/ and cluster.toml, as after `init`. The cluster file has
    /// default settings: for nodes, use the one that each of them has generated.
    #[command(after_help = EXPORT_EXAMPLES)]
    Export {
        /// A new or empty folder
        #[arg(value_name = "DIR")]
        folder: PathBuf,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    /// Commands and queries
    Client,
    /// Also changes of the cluster, snapshots and backups
    Admin,
    /// Only the metrics and the probes over HTTPS, for Prometheus
    Monitor,
    /// Runs a node
    Node,
}

#[derive(Args, Clone, Copy, Debug)]
struct Validity {
    /// Days until the certificate expires
    #[arg(long, value_name = "N", default_value_t = LEAF_LIFE.as_secs() / DAY.as_secs())]
    #[arg(value_parser = clap::value_parser!(u64).range(0..=3650))]
    days: u64,
}

#[derive(Args, Clone, Debug)]
struct FurtherNames {
    /// Further host names or IP addresses by which HTTPS clients call a node
    ///
    /// The certificate of a node always contains its host from the cluster file. A renewal keeps
    /// the earlier names, unless this option replaces them.
    #[arg(long, value_name = "NAME,..", value_delimiter = ',')]
    names: Vec<HostName>,
}

/// A certificate, as printed.
#[derive(Serialize)]
struct Line {
    /// Where the certificate is, if it is not in use by a running node.
    #[serde(skip_serializing_if = "Option::is_none")]
    folder: Option<PathBuf>,
    identity: String,
    /// Negative if it has expired.
    days_left: i64,
    serial: String,
    /// The names by which HTTPS clients can call a node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    names: Vec<String>,
}

impl CertsCommand {
    /// Runs the command.
    ///
    /// # Errors
    /// If a file is missing or invalid, or if a certificate exists already.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        if let Action::New { at, .. }
        | Action::Renew { at, .. }
        | Action::Revoke { at, .. }
        | Action::ReplaceCa { at }
        | Action::RetireCa { at } = &self.action
        {
            at.check_one_cluster()?;
        }
        match &self.action {
            Action::Show { common } => show(common, output)?,
            Action::New { kind, name, validity, names, at } if at.uses_peers() => {
                let identity = match kind {
                    Kind::Client => Identity::client(ANY_CLUSTER, name).map_err(usage)?,
                    Kind::Admin => Identity::admin(ANY_CLUSTER, name).map_err(usage)?,
                    Kind::Monitor => Identity::monitor(ANY_CLUSTER, name).map_err(usage)?,
                    Kind::Node => return Err(needs_no_files("each node issues its certificate")),
                };
                names.require_node(&identity)?;
                let folder = user_folder(Path::new(""), name)?;
                of_secret::issue(identity.role, validity.life(), &folder)?;
                print(output, &folder)?;
                let file = folder.join(CREDENTIAL_FILE);
                output
                    .message(format_args!("{} has the value for PAXOS_CREDENTIAL", file.display()));
            }
            Action::Renew { at, .. } if at.uses_peers() => {
                return Err(needs_no_files(
                    "nodes renew their certificates, and users get `certs new`",
                ));
            }
            Action::Revoke { at, .. } if at.uses_peers() => {
                return Err(needs_no_files(
                    "add the serial numbers of its credentials to PAXOS_REVOKED on every host",
                ));
            }
            Action::ReplaceCa { at } | Action::RetireCa { at } if at.uses_peers() => {
                return Err(needs_no_files("rotate PAXOS_SECRET instead"));
            }
            Action::Export { folder, common } => {
                of_secret::export(common, folder)?;
                for folder in folders(folder)? {
                    print(output, &folder)?;
                }
            }
            Action::New { kind, name, validity, names, at } => {
                let beside = beside(&at.path());
                let file = ClusterFile::load(&at.path())?;
                let cluster = file.cluster;
                let (identity, folder) = match kind {
                    Kind::Client => (Identity::client(cluster, name), user_folder(&beside, name)?),
                    Kind::Admin => (Identity::admin(cluster, name), user_folder(&beside, name)?),
                    Kind::Monitor => {
                        (Identity::monitor(cluster, name), user_folder(&beside, name)?)
                    }
                    Kind::Node => {
                        let node = name.parse().map(NodeId);
                        let node = node.ok().filter(|node| file.nodes.contains_key(node));
                        let node = node.ok_or_else(|| {
                            usage(format!("{name} is not the number of a node in the cluster file"))
                        })?;
                        (Ok(Identity::peer(cluster, node)), node_folder(&beside, node))
                    }
                };
                let identity = identity.map_err(usage)?;
                names.require_node(&identity)?;
                let names = names.of(&identity, &file, Vec::new());
                let authority = load_authority(&beside)?;
                authority.issue_with_names(&identity, validity.life(), &names)?.save(&folder)?;
                print(output, &folder)?;
            }
            Action::Renew { folders: named, all, validity, names, at } => {
                let beside = beside(&at.path());
                // `certs show` prints paths, so these are accepted too.
                let path_of = |folder: &PathBuf| {
                    let path = beside.join(folder);
                    if path.exists() { path } else { folder.clone() }
                };
                let renewed =
                    if *all { folders(&beside)? } else { named.iter().map(path_of).collect() };
                let authority = load_authority(&beside)?;
                let file = ClusterFile::load(&at.path())?;
                let is_absent = |node: &&NodeId| *all && !node_folder(&beside, **node).exists();
                for node in file.nodes.keys().filter(is_absent) {
                    output.message(format_args!(
                        "node {} is not renewed: its folder is not beside the cluster file",
                        node.0
                    ));
                }
                for folder in renewed {
                    let old = Credentials::load(&folder)?;
                    if !all {
                        names.require_node(old.identity())?;
                    }
                    let names = names.of(old.identity(), &file, old.host_names());
                    match authority.renew_with_names(&folder, validity.life(), &names) {
                        Ok(()) => print(output, &folder)?,
                        Err(error @ CertsError::Revoked { .. }) if *all => output.message(error),
                        Err(error) => return Err(error.into()),
                    }
                }
            }
            Action::Revoke { serials, at } => {
                revoke(&beside(&at.path()), serials, output)?;
            }
            Action::ReplaceCa { at } => {
                let beside = beside(&at.path());
                let mut authority = load_authority(&beside)?;
                if authority.is_being_replaced() {
                    let text = "the old authority is still trusted: run `certs retire-ca` first";
                    return Err(Fault::new(Exit::Configuration, text).into());
                }
                authority.replace(ClusterFile::load(&at.path())?.cluster)?;
                save(&beside, &authority)?;
                output.message("copy ca.pem to all nodes and users, then run `certs renew --all`");
            }
            Action::RetireCa { at } => {
                let beside = beside(&at.path());
                let mut authority = load_authority(&beside)?;
                for folder in folders(&beside)? {
                    let credentials = Credentials::load(&folder)?;
                    if !authority.has_signed(&credentials) && !authority.has_revoked(&credentials) {
                        let text = "the old authority has signed the certificate: renew it first";
                        let text = format!("{}: {text}", folder.display());
                        return Err(Fault::new(Exit::Configuration, text).into());
                    }
                }
                authority.retire_old();
                save(&beside, &authority)?;
                output.message("copy ca.pem to all nodes and users");
            }
        }
        Ok(Exit::Done)
    }
}

/// Revokes these certificates, and all others with the same keys.
fn revoke(beside: &Path, revoked: &[Serial], output: &Output) -> anyhow::Result<()> {
    for serial in revoked {
        serial.check_revocable(false).map_err(usage)?;
    }
    let mut authority = load_authority(beside)?;
    let mut known = BTreeMap::new();
    for folder in folders(beside)? {
        // An invalid file must not prevent the revocation of a stolen key.
        let serials = certs::serials(&folder).unwrap_or_default();
        if serials.iter().any(|serial| revoked.contains(serial)) {
            known.insert(folder, serials);
        }
    }
    for serial in revoked.iter().chain(known.values().flatten()) {
        authority.revoke(serial.clone());
    }
    save(beside, &authority)?;
    for folder in known.keys() {
        if let Err(error) = print(output, folder) {
            output.message(format_args!("warning: {error}"));
        }
    }
    let is_known = |serial| known.values().any(|serials: &Vec<_>| serials.contains(serial));
    for serial in revoked.iter().filter(|serial| !is_known(*serial)) {
        output.message(format_args!(
            "warning: no folder here contains the certificate {serial}: is the number right?"
        ));
    }
    output.message("copy ca.pem to the folder of each node, which then refuses them");
    Ok(())
}

impl FurtherNames {
    /// All names for the certificate of an identity, which has had the names `earlier`.
    fn of(&self, identity: &Identity, file: &ClusterFile, earlier: Vec<HostName>) -> Vec<HostName> {
        let IdentityRole::Peer(node) = identity.role else { return Vec::new() };
        let further = if self.names.is_empty() { earlier } else { self.names.clone() };
        file.address(node).and_then(HostName::of_address).into_iter().chain(further).collect()
    }

    fn require_node(&self, identity: &Identity) -> Result<(), Fault> {
        if self.names.is_empty() || matches!(identity.role, IdentityRole::Peer(_)) {
            Ok(())
        } else {
            Err(usage(format!("--names applies to nodes, not to {}", identity.name())))
        }
    }
}

impl Validity {
    fn life(self) -> Duration {
        self.days as u32 * DAY
    }
}

/// Loads the certificate authority beside the cluster file.
///
/// # Errors
/// If the folder `ca/` is missing or invalid.
pub fn load_authority(beside: &Path) -> Result<Authority, Fault> {
    Ok(paxos_actors::internal::load_authority(beside)?)
}

/// The folder of the cluster file.
fn beside(cluster_file: &Path) -> PathBuf {
    cluster_file.parent().unwrap_or(Path::new("")).to_owned()
}

fn usage(error: impl ToString) -> Fault {
    Fault::usage(error.to_string())
}

/// The folder for the certificate of a user.
fn user_folder(beside: &Path, name: &str) -> Result<PathBuf, Fault> {
    // Other commands use folders with these names.
    if name.starts_with('.') || name.starts_with("node-") || name == AUTHORITY_FOLDER {
        Err(usage(format!("{name:?} cannot be the name of a user")))
    } else {
        Ok(beside.join(name))
    }
}

/// Saves a changed authority, also in the folders that trust it.
fn save(beside: &Path, authority: &Authority) -> anyhow::Result<()> {
    authority.save_again(&beside.join(AUTHORITY_FOLDER))?;
    for folder in &folders(beside)? {
        authority.update_trust(folder)?;
    }
    Ok(())
}

/// The folders beside the cluster file that contain a certificate, in order.
fn folders(beside: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let listed = if beside.as_os_str().is_empty() { Path::new(".") } else { beside };
    let mut found = Vec::new();
    for entry in fs::read_dir(listed)? {
        let folder = beside.join(entry?.file_name());
        if folder.join(CERTIFICATE_FILE).is_file() {
            found.push(folder);
        }
    }
    found.sort();
    Ok(found)
}

fn show(common: &Common, output: &Output) -> anyhow::Result<()> {
    let here = folders(&beside(&common.cluster_path()))?;
    for folder in &here {
        print(output, folder)?;
    }
    let own = common.client_config().map(|config| config.credentials.report());
    let reports = common.with_client(async |client| Ok(client.statuses().await));
    let reports = match reports {
        Ok(reports) => reports,
        Err(error) => {
            output.message(format_args!("the nodes cannot be asked: {error:#}"));
            return Ok(());
        }
    };
    let difference = if common.uses_peers() {
        "has other secrets, revocations or further authorities than this client"
    } else {
        "uses another ca.pem than this client: copy the newest one to it"
    };
    for (node, report) in reports {
        match report {
            Ok(report) => {
                let place = format!("running node {}", node.0);
                let name = format!("peer/{}", node.0);
                print_line(output, &place, None, name, &report.certificate, &[])?;
                if own.as_ref().is_ok_and(|own| own.trust != report.certificate.trust) {
                    output.message(format_args!("node {} {difference}", node.0));
                }
            }
            Err(error) => output.message(format_args!("node {}: {}", node.0, error.reason())),
        }
    }
    Ok(())
}

fn print(output: &Output, folder: &Path) -> anyhow::Result<()> {
    let credentials = Credentials::load(folder)?;
    let identity = credentials.identity().name();
    let report = credentials.report();
    let place = folder.display().to_string();
    print_line(output, &place, Some(folder), identity, &report, &credentials.host_names())?;
    if let Some(ExpiryWarning { text, authority: Some(authority), .. }) =
        credentials.expiry_warning(SystemTime::now())
    {
        output.message(format_args!(
            "{place}: its authority {authority} {text}: replace the authority, because a \
             renewal does not extend it"
        ));
    }
    Ok(())
}

fn print_line(
    output: &Output,
    place: &str,
    folder: Option<&Path>,
    identity: String,
    report: &CertificateReport,
    names: &[HostName],
) -> anyhow::Result<()> {
    let days_left = report.days_left(SystemTime::now());
    let serial = report.serial.to_string();
    let left = match days_left {
        0.. => format!("{days_left} days left"),
        _ => "expired".to_owned(),
    };
    let names: Vec<_> = names.iter().map(ToString::to_string).collect();
    let listed =
        if names.is_empty() { String::new() } else { format!("  for {}", names.join(",")) };
    let text = format!("{place}  {identity}  {left}{listed}  {serial}");
    let folder = folder.map(Path::to_owned);
    Ok(output.result(text, &Line { folder, identity, days_left, serial, names })?)
}
