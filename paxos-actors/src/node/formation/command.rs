//! The operator's side of a founding: `init` and `restore` with a list of peers.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use paxos_core::internal::{ClusterId, format_duration};
use paxos_core::{NodeId, StateMachine};
use paxos_net::internal::{
    DialError, Discovery, FormationTerms, FoundingOrder, OrderAnswer, PeerAnswer, PeerAnswers,
    SendOrderError, describe_silence, send_order,
};
use paxos_net::{Client, ClientConfig, HealthFinding, Network, PeerAccess, Severity, Symptom};
use thiserror::Error;
use tokio::time::{Instant, sleep, timeout};

use super::config::PeerConfig;
use super::survey::{CLOCK_DIFFERENCE_MAX, FoundingTerms, check_clock};
use crate::node::admin::backup::{MANIFEST, STATE};
use crate::node::admin::manifest::BackupManifest;
use crate::runtime::clock::Clock;

/// The pause before the hosts are asked again.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Founds a cluster on the waiting hosts of a list.
pub struct FoundingCommand<'a> {
    /// The list, and the credentials of an admin.
    pub access: PeerAccess,
    /// The name of the service.
    pub service: &'static str,
    /// The limit of the wait for the hosts, and of that for the opening of the cluster.
    pub timeout: Duration,
    /// Sockets and random numbers.
    pub network: Network,
    /// The clocks of the hosts must agree with this one.
    pub clock: Clock,
    /// Gets each new reason for waiting, and each warning.
    pub on_message: &'a (dyn Fn(&str) + Sync),
}

/// A new cluster that takes commands.
#[derive(Clone, Debug)]
pub struct FoundedCluster {
    /// Its id.
    pub cluster: ClusterId,
    /// The addresses of its nodes, which are numbered from 1 in this order.
    pub addresses: Vec<String>,
}

/// Why a founding has not succeeded. The text says whether a cluster exists now.
#[derive(Clone, Debug, Error)]
#[error("{message}")]
pub struct FoundingError {
    message: String,
    exit_code: u8,
}

impl PeerConfig {
    /// Founds an empty cluster of the service `S` on the listed hosts, as the command `init` does.
    /// All of them must wait with empty folders. It returns once the cluster takes commands. It
    /// waits up to 60 s for the hosts, and as long for the opening of the cluster.
    ///
    /// Call it once, on an operator's request. A program that calls it at each start would take
    /// lost volumes for a first start, and serve an empty state.
    ///
    /// # Errors
    /// If a cluster exists, or if a host is silent, is not empty, or has a wrong clock.
    pub async fn init<S: StateMachine>(&self) -> Result<ClusterId, FoundingError> {
        Ok(self.founding_command::<S>()?.init().await?.cluster)
    }

    /// Like [`PeerConfig::init`], with the state in the folder of a single backup, such as
    /// [`NodeHandle::backup`](crate::NodeHandle::backup) writes. The command `restore` takes all
    /// other kinds of backups.
    ///
    /// # Errors
    /// Those of [`PeerConfig::init`], and if the backup is damaged.
    pub async fn init_from<S: StateMachine>(
        &self,
        folder: impl AsRef<Path>,
    ) -> Result<ClusterId, FoundingError> {
        let folder = folder.as_ref();
        let (former, mut snapshot) = open_backup(folder).map_err(|error| {
            let folder = folder.display();
            FoundingError::unchanged(
                74,
                format!("{folder} is no folder of a single backup: {error}"),
            )
        })?;
        Ok(self.founding_command::<S>()?.restore(former, &mut snapshot).await?.cluster)
    }

    fn founding_command<S: StateMachine>(&self) -> Result<FoundingCommand<'static>, FoundingError> {
        let admin = self.secret.admin().map_err(|error| FoundingError::unchanged(70, error))?;
        let mut access = PeerAccess::new(self.peers.clone(), admin);
        access.cluster = self.cluster;
        Ok(FoundingCommand {
            access,
            service: S::NAME,
            timeout: FoundingCommand::TIMEOUT,
            network: Network::default(),
            clock: Clock::Machine,
            on_message: &|text| tracing::info!(target: super::LOG_TARGET, "{text}"),
        })
    }
}

impl FoundingCommand<'_> {
    /// The default of [`FoundingCommand::timeout`].
    pub const TIMEOUT: Duration = Duration::from_secs(60);

    /// Founds a cluster with the empty state.
    ///
    /// # Errors
    /// See [`FoundingError`].
    pub async fn init(&self) -> Result<FoundedCluster, FoundingError> {
        self.found(None, &mut io::empty()).await
    }

    /// Founds a cluster with a snapshot file that the cluster `former` has written.
    ///
    /// # Errors
    /// See [`FoundingError`].
    pub async fn restore(
        &self,
        former: ClusterId,
        snapshot: &mut (dyn Read + Send),
    ) -> Result<FoundedCluster, FoundingError> {
        self.found(Some(former), snapshot).await
    }

    async fn found(
        &self,
        backup_of: Option<ClusterId>,
        snapshot: &mut (dyn Read + Send),
    ) -> Result<FoundedCluster, FoundingError> {
        let PeerAccess { peers, credentials, cluster: pin, .. } = &self.access;
        self.await_empty_hosts(backup_of.is_some()).await?;
        if let Some(pin) = pin {
            let why = format!("PAXOS_CLUSTER_ID names cluster {pin}: remove it to found a new one");
            return Err(FoundingError::unchanged(78, why));
        }
        let founder = &peers.addresses()[0];
        let order = FoundingOrder { peers: peers.clone(), service: self.service.into(), backup_of };
        // The order is never repeated. If its answer and then the founder's volume were lost, a
        // repetition would found a second cluster.
        let answer = send_order(&order, snapshot, credentials, &self.network, self.timeout).await;
        let cluster = match answer {
            Ok(OrderAnswer::Founded { cluster, warning }) => {
                if let Some(warning) = warning {
                    (self.on_message)(&format!("warning: {warning}"));
                }
                cluster
            }
            Ok(OrderAnswer::Refused { reason, exit_code }) => {
                return Err(FoundingError::unchanged(exit_code, reason));
            }
            Err(error @ SendOrderError::Unreadable(_)) => {
                return Err(FoundingError::unchanged(74, error));
            }
            Err(SendOrderError::Incomplete(why)) => {
                let why = format!("the order has not reached {founder}: {why}");
                return Err(FoundingError::unchanged(69, why));
            }
            Err(SendOrderError::Unanswered(why)) => {
                let message = format!(
                    "it is unknown whether {founder} has founded the cluster: {why}. Repeat the \
                     command: if the cluster exists, it says so, and changes nothing"
                );
                return Err(FoundingError { message, exit_code: 69 });
            }
        };
        self.await_opening(cluster).await?;
        Ok(FoundedCluster { cluster, addresses: peers.addresses().to_vec() })
    }

    /// Waits for silent hosts. Any other obstacle needs the operator, and ends the wait at once.
    async fn await_empty_hosts(&self, has_backup: bool) -> Result<(), FoundingError> {
        let discovery = Discovery::new(&self.access.credentials, &self.network);
        let discovery = discovery.map_err(|error| FoundingError::unchanged(78, error))?;
        let entries = self.access.peers.addresses();
        let deadline = Instant::now() + self.timeout;
        let mut reported = String::new();
        loop {
            let asked = self.clock.date();
            let answers = join_all(entries.iter().map(|entry| discovery.ask_each_address(entry)));
            let hosts: Vec<_> = entries.iter().zip(answers.await).collect();
            let silent = self.check_hosts(&hosts, asked, has_backup)?.join("; ");
            if silent.is_empty() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let why = format!("a new cluster needs `serve` on every listed host: {silent}");
                return Err(FoundingError::unchanged(69, why));
            }
            if reported != silent {
                (self.on_message)(&format!("waiting for the hosts: {silent}"));
                reported = silent;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Checks the answers of each entry to questions that were sent at the date `asked`. Returns
    /// why some entries have none.
    fn check_hosts(
        &self,
        hosts: &[(&String, PeerAnswers)],
        asked: Duration,
        has_backup: bool,
    ) -> Result<Vec<String>, FoundingError> {
        let refuse = |why: String| FoundingError::unchanged(78, why);
        let mut answered = Vec::new();
        for (entry, answers) in hosts {
            answered.extend(answers.values().flatten().map(|answer| (*entry, answer)));
        }
        // That a cluster exists matters more than any obstacle of an empty host.
        answered.sort_by_key(|(_, answer)| matches!(answer, PeerAnswer::Waiting(_)));
        let policy = match answered.first() {
            Some((_, PeerAnswer::Waiting(peer))) => peer.terms.policy.clone(),
            _ => String::new(),
        };
        let peers = self.access.peers.clone();
        let agreed =
            FormationTerms { peers, service: self.service.into(), policy, restores: false };
        let terms = FoundingTerms { agreed: &agreed, has_backup };
        let mut last = None;
        for (entry, answer) in answered {
            let peer = terms.check(entry, answer).map_err(refuse)?;
            if last.is_some_and(|(same, nonce)| same == entry && nonce != peer.nonce) {
                return Err(refuse(format!(
                    "{entry} leads to several hosts, but each member needs its own address: list \
                     each host in PAXOS_PEERS"
                )));
            }
            last = Some((entry, peer.nonce));
            check_clock(peer, "this machine", asked..=self.clock.date(), CLOCK_DIFFERENCE_MAX)
                .map_err(refuse)?;
        }

        let mut silent = Vec::new();
        for (entry, answers) in hosts.iter().filter(|(_, all)| all.values().all(Result::is_err)) {
            for error in answers.values().filter_map(|answer| answer.as_ref().err()) {
                if matches!(error, DialError::Certificate(_)) {
                    return Err(FoundingError::unchanged(77, describe_silence(entry, error)));
                }
            }
            let error = answers.values().find_map(|answer| answer.as_ref().err());
            silent.push(match error {
                None | Some(DialError::Silent { .. }) => {
                    DialError::Silent { address: (*entry).clone() }.to_string()
                }
                Some(error) => describe_silence(entry, error),
            });
        }
        Ok(silent)
    }

    /// Waits until every node votes, so that the next command of a script finds a healthy cluster.
    async fn await_opening(&self, cluster: ClusterId) -> Result<(), FoundingError> {
        let nodes = (1..).map(NodeId).zip(self.access.peers.addresses().to_vec());
        let config = ClientConfig::new(cluster, nodes.collect(), self.access.credentials.clone());
        let mut lacking = "no node answers".to_owned();
        match Client::new_on(config, &self.network) {
            Ok(client) => {
                let client = client.with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS);
                let opened = async {
                    while let Some(finding) =
                        client.health().await.findings.iter().find(is_of_start)
                    {
                        lacking = finding.to_string();
                        sleep(RETRY_DELAY).await;
                    }
                };
                let is_open = timeout(self.timeout, opened).await.is_ok();
                client.close().await;
                if is_open {
                    return Ok(());
                }
            }
            Err(error) => lacking = error.to_string(),
        }
        let message = format!(
            "cluster {cluster} is founded, but not ready after {}: {lacking}. It completes itself \
             once all hosts run and have copied the state, so do not repeat this command",
            format_duration(self.timeout)
        );
        Err(FoundingError { message, exit_code: 69 })
    }
}

impl FoundingError {
    /// The exit code for this error, as defined in sysexits.h.
    pub fn exit_code(&self) -> u8 {
        self.exit_code
    }

    fn unchanged(exit_code: u8, why: impl ToString) -> Self {
        FoundingError { message: format!("nothing was changed: {}", why.to_string()), exit_code }
    }
}

/// Whether a finding shows that a new cluster is not complete yet. A short disk does not.
fn is_of_start(finding: &&HealthFinding) -> bool {
    use Symptom::{Changing, LinkDown, NoElection};
    finding.severity >= Severity::Unreliable
        || matches!(finding.symptom, Changing | LinkDown | NoElection)
}

/// The cluster that has written a backup, and its snapshot file. The founder checks that file.
fn open_backup(folder: &Path) -> io::Result<(ClusterId, File)> {
    let manifest = File::open(folder.join(MANIFEST))?.take(1 << 20);
    let manifest: BackupManifest = serde_json::from_reader(manifest)?;
    Ok((manifest.cluster, File::open(folder.join(STATE))?))
}
