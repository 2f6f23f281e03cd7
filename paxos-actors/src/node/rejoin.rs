//! Starts a node that may have lost its data. Until its cluster has given it a new life, it is only
//! a client: it has no role, and no port for its peers.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::BoxFuture;
use paxos_core::internal::Life;
use paxos_net::internal::{Identity, PeerRefusal, RejoinPlan};
use paxos_net::{Client, ClientConfig, ClientError, Credentials};
use tokio::time::{sleep, timeout};

use super::config::NodeConfig;
use super::lost_directory::LostDirectory;
use crate::config::listen_address::HostAddresses;
use crate::config::start_error::StartError;
use crate::log::DataIdentity;
use crate::runtime::service::AnyService;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::rejoin";

/// The delay between two attempts doubles, because each one reads the damaged files again.
const DELAY_MIN: Duration = Duration::from_millis(250);
const DELAY_MAX: Duration = Duration::from_secs(4);

/// On a slow network, a call may take this many round trips.
const TIMEOUT_ROUND_TRIPS: u32 = 40;

/// The connection to a silent leader closes after five times this. A short pause of the leader must
/// not lose the answer, and with it a life.
const PATIENCE: Duration = Duration::from_secs(2);

/// If the leader takes longer to answer, the node reports that it waits.
const SLOW_ANSWER: Duration = Duration::from_secs(5);

/// What is left to do if too few nodes have their data.
const RESTORE_ADVICE: &str =
    "`restore` makes a new cluster of a backup, or of a data directory with a state";

/// The attempts of a node to get a new life.
pub(super) struct Rejoin {
    config: NodeConfig,
    data: PathBuf,
    service: AnyService,
    /// Whether the members dial this process as the node. Then no other one has its place, and
    /// files of a former life are only damage.
    pub(super) is_dialled: bool,
    on_wait: WaitReport,
    /// The last reason in the log.
    reported: String,
    delay: Duration,
}

pub(super) type WaitReport = Box<dyn Fn(&str) -> Result<(), StartError> + Send + Sync>;

/// Why an attempt has created no data directory.
pub(super) enum Setback {
    Wait(String),
    Fatal(StartError),
}

impl Rejoin {
    /// The rejoin of a node with this data directory. It passes each reason for waiting to
    /// `on_wait`.
    pub(super) fn new(
        config: NodeConfig,
        data: PathBuf,
        service: AnyService,
        on_wait: WaitReport,
    ) -> Self {
        let reported = String::new();
        Rejoin { config, data, service, is_dialled: false, on_wait, reported, delay: DELAY_MIN }
    }

    /// Tries once to replace the data that a start has failed to open with this error. Returns
    /// whether the directory now has the log of a new life. If not, it has paused for the next try.
    ///
    /// # Errors
    /// If the directory or the certificate needs an operator, or if there is no other node to ask.
    pub(super) fn attempt<'a>(
        &'a mut self,
        loss: &'a StartError,
    ) -> BoxFuture<'a, Result<bool, StartError>> {
        Box::pin(async move {
            match self.try_once(loss).await {
                Ok(()) => {
                    warn_of(loss);
                    Ok(true)
                }
                Err(Setback::Fatal(error)) => Err(error),
                Err(Setback::Wait(why)) => {
                    self.report_wait(loss, why)?;
                    sleep(self.delay).await;
                    self.delay = DELAY_MAX.min(2 * self.delay);
                    Ok(false)
                }
            }
        })
    }

    /// Like [`Rejoin::attempt`], without a report or a pause.
    pub(super) async fn try_once(&mut self, loss: &StartError) -> Result<(), Setback> {
        self.check_other_nodes(loss)?;
        let client = self.client()?;
        let outcome = self.replace_data(loss, &client).await;
        client.close().await;
        outcome
    }

    /// The node knows its cluster only from the cluster file, which it does not read again. If that
    /// lists no other node, no wait can help.
    fn check_other_nodes(&self, loss: &StartError) -> Result<(), StartError> {
        if self.config.cluster.nodes.keys().any(|node| *node != self.config.node) {
            return Ok(());
        }
        Err(StartError::Rejoin(format!(
            "it is the only node in its cluster file, so no other node has its data: {}. \
             {RESTORE_ADVICE}. If the cluster has grown, use the current cluster file instead",
            first_sentence(loss)
        )))
    }

    /// The certificate decides which node rejoins.
    fn client(&self) -> Result<Client, StartError> {
        let config = &self.config;
        // The operator can replace the certificate while the node waits.
        let credentials = Credentials::load(&config.folder)?;
        let expected = Identity::peer(config.cluster.cluster, config.node);
        if *credentials.identity() != expected {
            let found = credentials.identity();
            return Err(StartError::Rejoin(format!(
                "it has the certificate of {found}, not of {expected}"
            )));
        }
        let options = ClientConfig { patience: PATIENCE, ..config.cluster.client(credentials) };
        let client =
            Client::new_on(options, &config.network).map_err(StartError::lacks("client"))?;
        Ok(client.with_adaptive_timeout(TIMEOUT_ROUND_TRIPS))
    }

    /// Everything that can prevent the start of the new life is checked before the request. The
    /// damaged files stay in place until the leader has granted that life.
    async fn replace_data(&mut self, loss: &StartError, client: &Client) -> Result<(), Setback> {
        let node = self.config.node;
        let mut directory =
            LostDirectory::open(self.data.clone(), self.config.cluster.cluster, node)?;
        let plan = client.plan_rejoin(node).await?;
        if directory.has_changed_since(loss) {
            return Err(Setback::Wait("the data directory has just changed".to_owned()));
        }
        let identity = self.identity_in(&plan)?;
        if directory.precedes(plan.former) && !self.is_dialled {
            return Err(StartError::Rejoin(PeerRefusal::FormerLife { node }.to_string()).into());
        }
        self.check_port()?;
        directory.remove_spares()?;
        if let Some(why) = directory.lack_of_space(directory.free_bytes()) {
            return Err(Setback::Wait(why));
        }
        directory.check_space()?;
        directory.finish_move()?;
        let aside = directory.folder_for_remains()?;

        directory.note_request(plan.former.next())?;
        let life = self.request_life(loss, client, &plan).await?;
        if life.as_ref().is_err_and(ClientError::certainly_not_applied) {
            directory.withdraw_request()?;
        }
        let life = life?;
        if directory.has_changed_since(loss) {
            return Err(Setback::Wait("the data directory has just changed".to_owned()));
        }
        Ok(directory.begin_life(aside, &identity, life)?)
    }

    /// The outer error is that of a report.
    async fn request_life(
        &mut self,
        loss: &StartError,
        client: &Client,
        plan: &RejoinPlan,
    ) -> Result<Result<Life, ClientError>, StartError> {
        let mut request = pin!(client.rejoin(plan));
        if let Ok(answer) = timeout(SLOW_ANSWER, &mut request).await {
            return Ok(answer);
        }
        self.report_wait(loss, "the cluster is slow, and its leader has yet to answer".to_owned())?;
        Ok(request.await)
    }

    /// Fails if the node could not run in this cluster.
    fn identity_in(&self, plan: &RejoinPlan) -> Result<DataIdentity, StartError> {
        let node = self.config.node;
        let membership = &plan.members.membership;
        self.service.check_runs(&membership.service, membership.service_version)?;
        let Some(member) = membership.members.get(&node) else {
            let why = format!("node {} is not a member: add a new node with `members add`", node.0);
            return Err(StartError::Rejoin(why));
        };
        let genesis = plan.members.genesis.clone();
        Ok(DataIdentity { cluster: self.config.cluster.cluster, node, genesis, role: member.role })
    }

    /// A suspended process of this node sends no heartbeats, but keeps its port. A new life would
    /// end that process, and could not start.
    fn check_port(&self) -> Result<(), Setback> {
        let NodeConfig { cluster, node, bind, network, .. } = &self.config;
        let address =
            bind.map_or_else(|| HostAddresses::in_file(cluster, *node)?.choose(false), Ok)?;
        match network.sockets.open(address) {
            Err(error) if error.kind() == ErrorKind::AddrInUse => Err(Setback::Wait(format!(
                "node {} still runs as another process, or another program listens on {address}: \
                 stop one of them",
                node.0
            ))),
            // The start reports every other error.
            _ => Ok(()),
        }
    }

    fn report_wait(&mut self, loss: &StartError, why: String) -> Result<(), StartError> {
        (self.on_wait)(&why)?;
        if why != self.reported {
            let loss = first_sentence(loss);
            tracing::warn!(target: LOG_TARGET, %loss, "waiting to rejoin: {why}");
        }
        self.reported = why;
        Ok(())
    }
}

impl From<StartError> for Setback {
    fn from(error: StartError) -> Self {
        Setback::Fatal(error)
    }
}

impl From<ClientError> for Setback {
    fn from(error: ClientError) -> Self {
        Setback::Wait(match error {
            ClientError::Unavailable(_) => format!(
                "it needs a quorum of the other nodes, with their data. If too few are left, \
                 {RESTORE_ADVICE}: {error}"
            ),
            ClientError::Unreachable { .. } => format!(
                "it needs a quorum of the other nodes, with their data. If all others in its \
                 cluster file were replaced, restart it with the current file. If too few are \
                 left, {RESTORE_ADVICE}: {error}"
            ),
            _ => error.to_string(),
        })
    }
}

/// A rejoin needs no operator, so only this line tells of a lost or unmounted disk.
pub(super) fn warn_of(loss: &StartError) {
    let loss = first_sentence(loss);
    tracing::warn!(target: LOG_TARGET, %loss, "the node rejoins without its data");
}

/// The further sentences of such an error are advice for a node that does not rejoin.
pub(super) fn first_sentence(loss: &StartError) -> String {
    let text = loss.to_string();
    text.split_once(". ").map_or(&*text, |(first, _)| first).to_owned()
}
