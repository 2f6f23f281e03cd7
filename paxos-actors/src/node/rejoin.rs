//! Starts a node that may have lost its data. Until its cluster has given it a new life, it is only
//! a client: it has no role, and no port for its peers.

use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::BoxFuture;
use paxos_net::client::RejoinPlan;
use paxos_net::protocol::{PeerRefusal, Refused};
use paxos_net::{Client, ClientError, Credentials, Identity};
use tokio::time::sleep;

use super::config::NodeConfig;
use super::lost_directory::LostDirectory;
use super::running::Launch;
use crate::config::start_error::StartError;
use crate::log::DataIdentity;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::rejoin";

/// The delay between two attempts doubles, because each one reads the damaged files again.
const DELAY_MIN: Duration = Duration::from_millis(250);
const DELAY_MAX: Duration = Duration::from_secs(4);

/// On a slow network, a call may take this many round trips.
const TIMEOUT_ROUND_TRIPS: u32 = 40;

/// Calls `start`. If the data is lost and the node may rejoin, it does so and starts again.
pub(super) async fn start<T, F: Future<Output = Result<T, StartError>>>(
    launch: Launch,
    start: fn(Launch) -> F,
) -> Result<T, StartError> {
    let mut reported = String::new();
    let mut moved_to = None;
    let mut delay = DELAY_MIN;
    loop {
        let loss = match start(launch.clone()).await {
            Err(error) if error.is_lost_data() && launch.may_rejoin()? => error,
            result => return result,
        };
        let outcome = attempt(&launch, &loss, &mut moved_to).await;
        // The further sentences are advice for a node that does not rejoin.
        let text = loss.to_string();
        let loss = text.split_once(". ").map_or(&*text, |(first, _)| first);
        match outcome {
            Ok(()) => {
                tracing::warn!(target: LOG_TARGET, %loss, "the node rejoins without its data");
                return start(launch).await;
            }
            Err(Setback::Fatal(error)) => return Err(error),
            Err(Setback::Wait(mut why)) => {
                if let Some(folder) = &moved_to {
                    why = format!("{why}; its damaged data is now in {}", folder.display());
                }
                #[cfg(feature = "http")]
                launch.serve_wait(format!("waiting to rejoin: {why}"))?;
                if why != reported {
                    tracing::warn!(target: LOG_TARGET, %loss, "waiting to rejoin: {why}");
                }
                launch.on_rejoin_wait.iter().for_each(|report| report(&why));
                reported = why;
            }
        }
        sleep(delay).await;
        delay = DELAY_MAX.min(2 * delay);
    }
}

/// Why an attempt has created no data directory.
enum Setback {
    Wait(String),
    Fatal(StartError),
}

impl From<StartError> for Setback {
    fn from(error: StartError) -> Self {
        Setback::Fatal(error)
    }
}

impl From<ClientError> for Setback {
    fn from(error: ClientError) -> Self {
        Setback::Wait(match error {
            ClientError::Unavailable(_) | ClientError::Unreachable { .. } => {
                format!("it needs a quorum of the other nodes, with their data: {error}")
            }
            ClientError::Refused(Refused::Unsupported) => {
                "the leader runs a release before 0.3.0: use `members replace`".to_owned()
            }
            _ => error.to_string(),
        })
    }
}

fn attempt<'a>(
    launch: &'a Launch,
    loss: &'a StartError,
    moved_to: &'a mut Option<PathBuf>,
) -> BoxFuture<'a, Result<(), Setback>> {
    Box::pin(async move {
        let client = client_of(&launch.config)?;
        let result = request_life(launch, loss, &client, moved_to).await;
        client.close().await;
        result
    })
}

/// The certificate decides which node rejoins.
fn client_of(config: &NodeConfig) -> Result<Client, StartError> {
    let credentials = Credentials::load(&config.folder)?;
    let expected = Identity::peer(config.cluster.cluster, config.node);
    if *credentials.identity() != expected {
        let found = credentials.identity();
        return Err(StartError::Rejoin(format!(
            "it has the certificate of {found}, not of {expected}"
        )));
    }
    let options = config.cluster.client(credentials);
    let client = Client::new_on(options, &config.network).map_err(StartError::lacks("client"))?;
    Ok(client.with_adaptive_timeout(TIMEOUT_ROUND_TRIPS))
}

async fn request_life(
    launch: &Launch,
    loss: &StartError,
    client: &Client,
    moved_to: &mut Option<PathBuf>,
) -> Result<(), Setback> {
    let (cluster, node) = (launch.config.cluster.cluster, launch.config.node);
    let mut directory = LostDirectory::open(launch.data_directory(), cluster, node)?;
    let plan = client.plan_rejoin(node).await?;
    if directory.has_changed_since(loss) {
        return Err(Setback::Wait("the data directory has just changed".to_owned()));
    }
    let identity = identity_in(&plan, launch)?;
    if directory.precedes(plan.former) {
        return Err(StartError::Rejoin(PeerRefusal::FormerLife { node }.to_string()).into());
    }
    directory.remove_spares()?;
    if let Some(why) = directory.lack_of_space(directory.free_bytes()) {
        return Err(Setback::Wait(why));
    }
    directory.check_space()?;
    // After a request without an answer, these files would look like those of a former life.
    *moved_to = directory.move_aside()?.or(moved_to.take());
    let life = client.rejoin(&plan).await?;
    Ok(directory.format(&identity, life)?)
}

/// Fails if the node could not run in this cluster.
fn identity_in(plan: &RejoinPlan, launch: &Launch) -> Result<DataIdentity, StartError> {
    let (cluster, node) = (launch.config.cluster.cluster, launch.config.node);
    let membership = &plan.members.membership;
    launch.service.check_runs(&membership.service, membership.service_version)?;
    let absent = || format!("node {} is not a member: add a new node with `members add`", node.0);
    let role = membership.members.get(&node).ok_or_else(|| StartError::Rejoin(absent()))?.role;
    Ok(DataIdentity { cluster, node, genesis: plan.members.genesis.clone(), role })
}
