//! The first listed host obeys the order to found a cluster.
//!
//! Invariant: only an admin's order founds a cluster. It is never stored, and ends with its
//! connection.
//!
//! The two rounds follow the upload, which can take hours. The founder then checks its own folder
//! again too, because its volume may have been mounted meanwhile.

use std::io;
use std::thread;
use std::time::Duration;

use paxos_core::Membership;
use paxos_core::internal::{ClusterId, FoundingRounds, founding_membership};
use paxos_net::VariableError;
use paxos_net::internal::{
    Discovery, FormationTerms, FoundingOrder, IncomingOrder, OrderAnswer, describe_silence,
};
use tokio::sync::oneshot;

use super::LOG_TARGET;
use super::founding::{Founding, STAGING};
use super::host::PeerHost;
use super::survey::{CLOCK_DIFFERENCE_MAX, FoundingTerms, check_clock};
use crate::config::merged_settings::MergedSettings;
use crate::config::start_error::StartError;
use crate::log::{IDENTITY, Staging};
use crate::node::bootstrap::restore::NewCluster;
use crate::node::bootstrap::{ExtendedInitOptions, InitOptions, Preset};
use crate::runtime::router::STACK_BYTES;

/// Two rounds suffice, unless a host restarts meanwhile.
const ROUNDS_MAX: usize = 5;

/// The command compares each clock with its own, but a host can reboot before the order arrives.
/// Two clocks that the command has accepted differ by less than this.
const CLOCK_SPREAD_MAX: Duration = CLOCK_DIFFERENCE_MAX.saturating_mul(3);

/// Why an order has changed nothing.
struct Refusal {
    reason: String,
    exit_code: u8,
}

/// Founds the cluster or refuses, and answers the order. `own_obstacle` says why this host is not
/// empty. The error is the reason of the refusal.
pub(super) async fn obey(
    host: &PeerHost,
    mut order: IncomingOrder,
    discovery: &Discovery,
    own_obstacle: &dyn Fn() -> Option<String>,
) -> Result<(), String> {
    match found(host, &mut order, discovery, own_obstacle).await {
        Ok((cluster, warning)) => {
            let state = match order.order.backup_of {
                Some(former) => format!("a backup of cluster {former}"),
                None => "an empty state".to_owned(),
            };
            tracing::info!(target: LOG_TARGET, "founded cluster {cluster} with {state}");
            order.answer(&OrderAnswer::Founded { cluster, warning }).await;
            Ok(())
        }
        Err(Refusal { reason, exit_code }) => {
            order.answer(&OrderAnswer::Refused { reason: reason.clone(), exit_code }).await;
            Err(reason)
        }
    }
}

/// The quorums of a new cluster.
pub(super) fn quorum_options(settings: &MergedSettings) -> ExtendedInitOptions {
    ExtendedInitOptions {
        phase1: settings.shared.founding.phase1,
        phase2: settings.shared.founding.phase2,
        ..ExtendedInitOptions::default()
    }
}

/// Returns the new cluster, and a warning about its first state.
async fn found(
    host: &PeerHost,
    order: &mut IncomingOrder,
    discovery: &Discovery,
    own_obstacle: &dyn Fn() -> Option<String>,
) -> Result<(ClusterId, Option<String>), Refusal> {
    let settings = host.settings()?;
    let agreed = host.terms(&settings);
    let check_self = || match own_obstacle() {
        Some(why) => Err(Refusal::of_configuration(format!("{} {why}", host.address))),
        None => Ok(()),
    };
    check_order(host, &agreed, &order.order).map_err(Refusal::of_configuration)?;
    check_self()?;
    let genesis = genesis(host, &settings)?;

    let data = &host.folder.data;
    let failed = |error: io::Error| Refusal {
        reason: format!("{} cannot store the state in {}: {error}", host.address, data.display()),
        exit_code: 74,
    };
    let staging = Staging::claim(data, STAGING).map_err(failed)?;
    let mut backup = None;
    if let Some(former) = order.order.backup_of {
        // The file has no name, because only an empty directory can be formatted.
        let mut file = tempfile::tempfile_in(staging.path()).map_err(failed)?;
        order.receive_snapshot(&mut file).await.map_err(failed)?;
        backup = Some((former, file));
    }
    let id = ClusterId(u128::from(host.draw()?) << 64 | u128::from(host.draw()?));
    let overrides_lease = settings.shared.founding.lease.is_some();
    let founding = Founding {
        id,
        cluster: NewCluster {
            genesis,
            overrides_lease,
            is_restored: backup.is_some(),
            clock: host.clock.clone(),
        },
        backup,
        opener: host.opener.clone(),
    };
    let prepare = host.prepare;
    // The thread keeps the claim, so that nothing removes the folder while it writes.
    let work = move || prepare(founding, staging.path()).map(|warning| (staging, warning));
    // The endpoint must answer during a long restore.
    let (staging, warning) = if host.is_real { call_service(work).await?? } else { work()? };

    // The upload may have taken hours, so only the state of the hosts after it counts.
    let terms = FoundingTerms { agreed: &agreed, has_backup: order.order.backup_of.is_some() };
    confirm_all_empty(host, &terms, discovery).await?;
    check_self()?;
    if order.has_ended() {
        return Err(Refusal { reason: "its command has ended".to_owned(), exit_code: 75 });
    }
    staging.publish(IDENTITY).map_err(failed)?;
    Ok((id, warning))
}

/// Only the first host takes an order, so two commands at once cannot both succeed.
fn check_order(host: &PeerHost, own: &FormationTerms, order: &FoundingOrder) -> Result<(), String> {
    let address = &host.address;
    if order.peers != own.peers || order.service != own.service {
        return Err(format!("{address} runs {} with the peers {}", own.service, own.peers));
    }
    if !host.is_own(&own.peers.addresses()[0]) {
        return Err(format!("the first entry of the list leads to {address}"));
    }
    if own.restores && order.backup_of.is_none() {
        return Err(format!("{address} has PAXOS_RESTORE, so it expects a backup"));
    }
    Ok(())
}

/// The first membership. Only a founding checks the quorums of the settings, because they need not
/// fit a later, longer list.
fn genesis(host: &PeerHost, settings: &MergedSettings) -> Result<Membership, StartError> {
    let preset = &host.config.preset;
    let preset =
        Preset { lease: settings.shared.founding.lease.or(preset.lease), ..preset.clone() };
    let options =
        InitOptions { preset, ..InitOptions::new("", host.config.peers.addresses().to_vec()) };
    let voters = options.membership().and_then(|voters| quorum_options(settings).apply(voters));
    let voters = voters.map_err(|error| VariableError::new("PAXOS_SETTINGS", error))?;
    Ok(founding_membership(&voters).expect("all listed peers are voters"))
}

/// Invariant: a founding needs all listed hosts to be empty at one moment.
async fn confirm_all_empty(
    host: &PeerHost,
    terms: &FoundingTerms<'_>,
    discovery: &Discovery,
) -> Result<(), Refusal> {
    let mut rounds = FoundingRounds::default();
    for _ in 0..ROUNDS_MAX {
        let others = host.config.peers.addresses().iter().filter(|entry| !host.is_own(entry));
        let mut nonces = Vec::new();
        for (entry, answer) in discovery.ask_all(others.cloned(), None, |_| None).await {
            let answer = answer.map_err(|error| Refusal {
                reason: format!("{} reports: {}", host.address, describe_silence(&entry, &error)),
                exit_code: 69,
            })?;
            let peer = terms.check(&entry, &answer).map_err(Refusal::of_configuration)?;
            let date = host.clock.date();
            check_clock(peer, &host.address, date..=date, CLOCK_SPREAD_MAX)
                .map_err(Refusal::of_configuration)?;
            nonces.push(peer.nonce);
        }
        if rounds.confirm(nonces) {
            return Ok(());
        }
    }
    let reason = "the hosts keep restarting, or an entry leads to several of them".to_owned();
    Err(Refusal { reason, exit_code: 75 })
}

/// Runs work that calls the service, on a thread with the stack that the service has in a node.
async fn call_service<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, StartError> {
    let (sender, result) = oneshot::channel();
    let thread = thread::Builder::new().name("founding".to_owned()).stack_size(STACK_BYTES);
    thread.spawn(move || sender.send(work()).ok()).map_err(StartError::no_thread)?;
    let panicked = "the service has panicked in the founding: read the log of the first host";
    result.await.map_err(|_| StartError::Panicked(panicked.to_owned()))
}

impl Refusal {
    fn of_configuration(reason: String) -> Self {
        Refusal { reason, exit_code: 78 }
    }
}

impl From<StartError> for Refusal {
    fn from(error: StartError) -> Self {
        Refusal { reason: error.to_string(), exit_code: error.exit_code() }
    }
}
