//! Connects the actors of a node, and starts them.
//!
//! ```text
//!  network   clients and peers <--> endpoint --> ingress --> gateway, roles
//!
//!  roles     election --> proposer --Accept--> acceptor      learner <--> snapshot sync
//!                            ^                    |           ^   |             |
//!  log                       |                    +--> log ---+   |             |
//!                         batches                (sync, then vote)|           chunks
//!                            |                                    v             v
//!  state                     |       +-------- results -------- apply --> snapshot store
//!                            |       |                            |             ^
//!                            |       |                            +-> database -+
//!                            |       v                        (if any: commits, exports, queries)
//!  gateway                   +--- gateway --> clients, or the gateway of the leader
//!                                    ^
//!  upkeep    links, roles, apply --> upkeep --> peers, roles, log
//! ```
//!
//! Every arrow passes the [`Router`], which delivers to an actor of this node or to the link to a
//! peer. [`Graph::start`] has a paragraph for each row.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use actix::dev::channel::{AddressReceiver, channel};
use actix::{Addr, Arbiter, AsyncContext, Context};
use paxos_core::internal::{HostedRoles, UpkeepStatus};
use paxos_core::{Role, RoleKind, Time};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::sync::watch;

use super::listener::Listener;
use super::recovery::{self, Run};
use super::state_thread::StateThread;
use super::stores::{self, DatabaseWiring};
use super::{GraphConfig, diagram, parts};
use crate::actors::apply::ApplyActor;
use crate::actors::gateway::{GatewayActor, ServiceRules};
use crate::actors::ingress::Ingress;
use crate::actors::log::LogActor;
use crate::actors::role::{MAILBOX, RoleActor};
use crate::actors::snapshot_store::SnapshotStore;
use crate::actors::snapshot_store::actor::SnapshotStoreActor;
use crate::actors::state::StoreRules;
use crate::actors::upkeep::UpkeepActor;
use crate::config::start_error::StartError;
use crate::log::{OpenError, RetainedLog};
use crate::runtime::backpressure::Backpressure;
use crate::runtime::backups::KnownBackups;
use crate::runtime::chosen_log::ChosenLog;
use crate::runtime::clock::Clock;
use crate::runtime::environment::{Environment, Observer, Writes};
use crate::runtime::failure::Failure;
use crate::runtime::forks::Forks;
use crate::runtime::gauges::Gauges;
use crate::runtime::recent_results::RecentResults;
use crate::runtime::router::{ActorAddresses, Router, SharedRouter, StateActors, StopSignal};
use crate::runtime::snapshot_status::{ExportStatus, SnapshotStatus};
use crate::runtime::upkeep::UpkeepHandle;

/// The running actors of a node, and their connection to the outside.
pub(crate) struct Graph {
    pub(crate) actors: Actors,
    pub(crate) listener: Listener,
    /// The id of the leader, or 0 if none is known.
    pub(crate) leader: Arc<AtomicU64>,
    pub(crate) failures: UnboundedReceiver<Failure>,
    /// The actors and their configuration, as text.
    pub(crate) description: String,
}

impl Graph {
    /// Starts the actors. Everything that can fail comes before the first one runs.
    pub(crate) fn start(
        environment: Environment,
        config: &GraphConfig,
    ) -> Result<Self, StartError> {
        let Environment { credentials, disk, snapshots, lock, writes, clock, network, .. } =
            environment;
        let has_threads = matches!(writes, Writes::Thread);
        let recover = || recovery::recover(config, disk, snapshots);
        let (recovered, state_thread) = if has_threads && config.database.is_none() {
            StateThread::after(recover).map_err(StartError::no_thread)?
        } else {
            (recover(), StateThread::default())
        };
        let (run, mut log, state) = recovered?;
        let mailboxes = Mailboxes::new(run.hosted);
        let applier = state.as_ref().map(|state| &state.applier);
        let secret = network.entropy.draw_seed().map_err(StartError::lacks("random numbers"))?;
        let upkeep = parts::upkeep(config, &run, log.version(), applier, secret);
        let acceptor = run.hosted.accepts.then(|| parts::acceptor(config, &run, clock.now()));
        let (export_status, exports) = ExportStatus::channel();
        let known = KnownAtStart {
            upkeep: upkeep.status().clone(),
            silent_until: acceptor.as_ref().map_or(Time(0), |acceptor| acceptor.silent_until()),
            exports,
            results: RecentResults::new(
                state.as_ref().map(|state| state.applier.replica().result_types()),
            ),
            retained: log.retained().clone(),
            backups: KnownBackups::new(
                clock.now(),
                log.backups(),
                mailboxes.log.address().recipient(),
            ),
        };
        let (router, failures) = mailboxes.router(config, &run, known, clock, environment.observer);
        let leader = Arc::new(AtomicU64::new(0));

        // Network
        let nonce = network.entropy.draw().map_err(StartError::lacks("random numbers"))?;
        let mut runs = log.ancestry().runs.clone();
        let peers = run.recovered.peers.clone();
        runs.push(run.incarnation, nonce, run.recovered.synced());
        let survey = mailboxes.gateway.address().recipient();
        let ingress = Ingress::new(router.clone(), leader.clone(), survey, runs.clone(), peers);
        let listener =
            Listener::open(config, &run, nonce, credentials, &network, ingress, &router)?;
        log.store_runs(runs).map_err(OpenError::from)?;

        // Roles
        let now = router.clock.now();
        let seed = network.entropy.draw().map_err(StartError::lacks("random numbers"))?;
        let election = (environment.election)(parts::election(config, &run, seed, now));
        let mut roles: BTreeMap<_, Box<dyn Role>> = [(RoleKind::Election, election)].into();
        if run.hosted.leads {
            roles.insert(RoleKind::Proposer, Box::new(parts::proposer(config, &run)));
        }
        if let Some(acceptor) = acceptor {
            roles.insert(RoleKind::Acceptor, Box::new(acceptor));
        }

        // Log
        let log_for_snapshots = log.evicted_log();
        let log =
            LogActor::new(log, lock, writes, router.clone()).map_err(StartError::no_thread)?;

        // State, with the two roles that feed it. A witness has none of this.
        let mut thread = None;
        let mut first_messages = Vec::new();
        let mut store_rules = StoreRules::default();
        if let Some(mut state) = state {
            let wiring = DatabaseWiring {
                has_threads,
                status: export_status,
                snapshot_store: mailboxes.snapshot_store.address().recipient(),
                gateway: mailboxes.gateway.address().recipient(),
            };
            let chosen = stores::choose(&mut state, &config.service, wiring, &router);
            store_rules = chosen.for_gateway;

            let learner = parts::learner(config, &run, state.learner);
            roles.insert(RoleKind::Learner, Box::new(learner));
            roles.insert(RoleKind::SnapshotSync, Box::new(state.snapshot_sync));
            first_messages = state.first_messages;

            let store = SnapshotStore::new(
                config.service,
                state.snapshots,
                chosen.for_snapshots,
                run.first_configurations(),
                Addr::new(mailboxes.apply.sender()).recipient(),
                router.clone(),
            )
            .with_log(log_for_snapshots);
            let store =
                SnapshotStoreActor::new(store, has_threads).map_err(StartError::no_thread)?;
            let apply = ApplyActor::new(state.applier, chosen.for_apply, router.clone());
            thread = has_threads
                .then(|| state_thread.take())
                .transpose()
                .map_err(StartError::no_thread)?;
            mailboxes.snapshot_store.run(store);
            run_apply(apply, mailboxes.apply, thread.as_ref());
        }

        // Gateway
        let rules = ServiceRules {
            check_command: config.service.check_command,
            known_commands: run.commands.clone(),
            store: store_rules,
        };
        let gateway = GatewayActor::new(
            parts::gateway_options(config),
            rules,
            run.genesis.clone(),
            run.next,
            config.cluster.election.heartbeat_interval,
            leader.clone(),
            router.clone(),
        );

        // Upkeep
        let to_gateway = mailboxes.gateway.address();
        let to_log = mailboxes.log.address();
        let upkeep =
            UpkeepActor::new(upkeep, router.clone(), to_gateway.recipient(), to_log.recipient());

        // Start the actors that do not run yet.
        for (kind, mailbox) in mailboxes.roles {
            let role = roles.remove(&kind).expect("there is a role for each mailbox");
            mailbox.run(RoleActor::new(kind, role, router.clone()));
        }
        for message in first_messages {
            router.send_local(message);
        }
        mailboxes.log.run(log);
        mailboxes.gateway.run(gateway);
        mailboxes.upkeep.run(upkeep);

        let membership = &run.membership.configurations.newest().1;
        let description =
            diagram::draw(&config.cluster, config.me, run.hosted, &config.folder, membership);
        Ok(Graph { actors: Actors { router, thread }, listener, leader, failures, description })
    }
}

/// Runs the apply actor on its own thread, or without one on the current thread.
fn run_apply(apply: ApplyActor, mailbox: AddressReceiver<ApplyActor>, thread: Option<&Arbiter>) {
    let run = move || drop(Context::with_receiver(mailbox).run(apply));
    match thread {
        Some(thread) => drop(thread.spawn_fn(run)),
        None => run(),
    }
}

/// The actors of a node, and the thread of its state machine. The actors hold references to each
/// other, so they have to be stopped explicitly.
pub(crate) struct Actors {
    pub(crate) router: SharedRouter,
    pub(crate) thread: Option<Arbiter>,
}

impl Drop for Actors {
    fn drop(&mut self) {
        self.router.abort_actors();
        if let Some(thread) = &self.thread {
            thread.stop();
        }
    }
}

/// One mailbox for each actor. The graph has cycles, so all addresses exist before any actor does.
struct Mailboxes {
    roles: BTreeMap<RoleKind, Context<RoleActor>>,
    log: Context<LogActor>,
    /// This actor may run on another thread, where its context is created.
    apply: AddressReceiver<ApplyActor>,
    snapshot_store: Context<SnapshotStoreActor>,
    gateway: Context<GatewayActor>,
    upkeep: Context<UpkeepActor>,
}

/// What the router takes from the parts of a node before they run.
struct KnownAtStart {
    upkeep: UpkeepStatus,
    silent_until: Time,
    exports: watch::Receiver<ExportStatus>,
    retained: RetainedLog,
    backups: KnownBackups,
    results: RecentResults,
}

impl Mailboxes {
    fn new(hosted: HostedRoles) -> Self {
        Mailboxes {
            roles: hosted.roles().map(|kind| (kind, Context::new())).collect(),
            log: Context::new(),
            apply: channel(MAILBOX).1,
            snapshot_store: Context::new(),
            gateway: Context::new(),
            upkeep: Context::new(),
        }
    }

    /// The router that delivers to these mailboxes, and the receiver of their actors' failures.
    fn router(
        &self,
        config: &GraphConfig,
        run: &Run,
        known: KnownAtStart,
        clock: Clock,
        observer: Option<Observer>,
    ) -> (SharedRouter, UnboundedReceiver<Failure>) {
        let (failing, failures) = unbounded_channel();
        let roles = self.roles.iter().map(|(kind, role)| (*kind, role.address().recipient()));
        let apply = Addr::new(self.apply.sender());
        let actors = ActorAddresses {
            roles: roles.collect(),
            log: self.log.address().recipient(),
            lease_store: self.log.address().recipient(),
            votes: self.log.address().recipient(),
            state: run.hosted.learns.then(|| StateActors {
                apply: apply.clone().recipient(),
                drops: apply.clone().recipient(),
                queries: apply.recipient(),
                snapshot_store: self.snapshot_store.address().recipient(),
                snapshot_requests: self.snapshot_store.address().recipient(),
                snapshot_drops: self.snapshot_store.address().recipient(),
            }),
            gateway: self.gateway.address().recipient(),
        };
        let router = Router {
            me: config.me,
            incarnation: run.incarnation,
            setup: parts::setup(config, clock.now()),
            clock,
            observer,
            actors,
            chosen_log: ChosenLog {
                retained: known.retained,
                learner: self
                    .roles
                    .get(&RoleKind::Learner)
                    .map(|mailbox| mailbox.address().recipient()),
                disk: self.log.address().recipient(),
                holds: self.log.address().recipient(),
            },
            peers: OnceLock::new(),
            upkeep: UpkeepHandle::new(
                self.upkeep.address().recipient(),
                known.upkeep,
                config.supervision.call.clone(),
            ),
            stop: StopSignal::new(failing),
            backpressure: Backpressure::default(),
            gauges: Gauges::default(),
            snapshots: SnapshotStatus::default(),
            exports: known.exports,
            forks: Forks::new(config.me, run.forks.clone(), self.log.address().recipient()),
            backups: known.backups,
            results: known.results,
            silent_until: known.silent_until,
        };
        (Arc::new(router), failures)
    }
}
