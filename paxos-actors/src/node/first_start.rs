//! Gives a node a data directory before its first run in a process: by a formation or a rejoin.

use std::thread;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::address_wait::{self, in_thread};
use super::formation::{Formation, FormationPlan, LOG_TARGET};
use super::launch::Launch;
use super::lost_directory::forget_request;
use super::rejoin::Rejoin;
use crate::config::listen_address::own_entries;
use crate::config::start_error::StartError;
use crate::runtime::router::STACK_BYTES;

/// The pause before a node looks for its own entry again.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(500);

/// Calls `start`. If the data is lost and the node may rejoin, it does so and starts again.
pub(super) async fn start<T, F: Future<Output = Result<T, StartError>>>(
    launch: Launch,
    start: fn(Launch) -> F,
) -> Result<T, StartError> {
    let launch = form(launch).await?;
    let data = launch.data_directory();
    let reporting = launch.clone();
    let on_wait = Box::new(move |why: &str| reporting.report_wait("waiting to rejoin", why));
    let mut rejoin = Rejoin::with(launch.config.clone(), data.clone(), launch.service, on_wait);
    loop {
        match start(launch.clone()).await {
            Err(loss) if loss.is_lost_data() && launch.may_rejoin()? => {
                if rejoin.attempt(&loss).await? {
                    return start(launch).await;
                }
            }
            result => return result.inspect(|_| forget_request(&data)),
        }
    }
}

/// Completes the launch of a node with a list of peers. The work has a thread and a runtime of its
/// own, and ends when the future is dropped.
fn form(launch: Launch) -> BoxFuture<'static, Result<Launch, StartError>> {
    Box::pin(async move {
        let Some(plan) = launch.formation.clone() else { return Ok(launch) };
        let (mut report, formed) = oneshot::channel();
        let work = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let result = runtime.map_err(StartError::lacks("runtime")).and_then(|runtime| {
                runtime.block_on(async {
                    tokio::select! {
                        biased;
                        () = report.closed() => Err(StartError::Peers("cancelled".to_owned())),
                        result = find_cluster(launch, plan) => result,
                    }
                })
            });
            report.send(result).ok();
        };
        let thread = thread::Builder::new().name("formation".to_owned()).stack_size(STACK_BYTES);
        thread.spawn(work).map_err(StartError::no_thread)?;
        let panicked = "the formation has panicked: read the reason in the log";
        formed.await.unwrap_or_else(|_| Err(StartError::Panicked(panicked.to_owned())))
    })
}

async fn find_cluster(mut launch: Launch, plan: FormationPlan) -> Result<Launch, StartError> {
    let data = launch.data_directory();
    let mut formation = Formation::open(plan.clone(), launch.config.folder.clone(), data)?;
    launch.load_settings()?;
    formation.opener = launch.opener.clone();
    let address = own_address(&launch, &plan).await?;
    (launch.config.cluster, launch.config.node) = plan.provisional_file(Some(&address));
    let on_wait =
        |error: &StartError| launch.announce_wait(&format!("waiting for the network: {error}"));
    launch.start_at(address_wait::wait(&launch.config, Duration::MAX, on_wait).await?);
    let reporting = launch.clone();
    let on_wait = move |why: &str| reporting.report_wait("waiting for its peers", why);
    launch.config = formation.run(launch.config.clone(), Box::new(on_wait)).await?;
    Ok(launch)
}

/// A host can get its name and its addresses late at boot.
async fn own_address(launch: &Launch, plan: &FormationPlan) -> Result<String, StartError> {
    if let Some(address) = &plan.config.address {
        return Ok(address.clone());
    }
    let mut has_reported = false;
    loop {
        let peers = plan.config.peers.clone();
        match &in_thread(move || own_entries(peers.addresses())).await?[..] {
            [address] => return Ok(address.clone()),
            [] => {}
            several => {
                return Err(StartError::Peers(format!(
                    "{} are all on this host: choose one with PAXOS_ADDRESS",
                    several.join(" and ")
                )));
            }
        }
        let why = format!(
            "no entry of PAXOS_PEERS ({}) has the name or an address of this host: set \
             PAXOS_ADDRESS, unless its network is only late",
            plan.config.peers
        );
        if !std::mem::replace(&mut has_reported, true) {
            tracing::warn!(target: LOG_TARGET, "waiting: {why}");
        }
        launch.announce_wait(&why);
        sleep(LOOKUP_INTERVAL).await;
    }
}
