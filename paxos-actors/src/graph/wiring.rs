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
use paxos_core::upkeep::UpkeepStatus;
use paxos_core::{HostedRoles, Role, RoleKind, Time};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::listener::Listener;
use super::recovery::{self, Run};
use super::{GraphConfig, diagram, parts};
use crate::actors::apply::query_pool::QueryPool;
use crate::actors::apply::short_calls::ShortCallActor;
use crate::actors::apply::{Applier, ApplyActor};
use crate::actors::gateway::GatewayActor;
use crate::actors::ingress::Ingress;
use crate::actors::log::LogActor;
use crate::actors::role::{MAILBOX, RoleActor};
use crate::actors::snapshot_store::{FetchedStates, SnapshotStore, SnapshotStoreActor};
use crate::actors::upkeep::UpkeepActor;
use crate::config::start_error::StartError;
use crate::log::{OpenError, RetainedLog};
use crate::runtime::backups::KnownBackups;
use crate::runtime::chosen_log::ChosenLog;
use crate::runtime::clock::Clock;
use crate::runtime::database_folder::database_of;
use crate::runtime::environment::{Environment, Observer, Writes};
use crate::runtime::exports::Exports;
use crate::runtime::failure::Failure;
use crate::runtime::forks::Forks;
use crate::runtime::load::Load;
use crate::runtime::router::{Router, SharedRouter, StateActors};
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
        let (run, mut log, mut state) = recovery::recover(config, disk, snapshots)?;
        let mailboxes = Mailboxes::new(run.hosted, config.runs_short_calls());
        let replica = state.as_ref().map(|state| state.replica.summary());
        let upkeep = parts::upkeep(config, &run, log.version(), replica);
        let acceptor = run.hosted.accepts.then(|| parts::acceptor(config, &run, clock.now()));
        let known = KnownAtStart {
            upkeep: upkeep.status().clone(),
            silent_until: acceptor.as_ref().map_or(Time(0), |acceptor| acceptor.silent_until()),
            exports: state.as_mut().and_then(|state| state.exports.take()),
            retained: log.retained().clone(),
            backups: KnownBackups::new(
                clock.now(),
                log.backups(),
                mailboxes.log.address().recipient(),
            ),
        };
        let (router, failures) = mailboxes.router(config, &run, known, clock, environment.observer);
        let leader = Arc::new(AtomicU64::new(0));
        let has_threads = matches!(writes, Writes::Thread);
        let no_thread = StartError::lacks("thread");

        // Network
        let nonce = network.entropy.draw().map_err(StartError::lacks("random numbers"))?;
        let mut runs = log.ancestry().runs.clone();
        let peers = run.recovered.peers.clone();
        runs.push(run.incarnation, nonce, run.recovered.synced());
        let settings = parts::network_details(config);
        let survey = mailboxes.gateway.address().recipient();
        let ingress =
            Ingress::new(router.clone(), leader.clone(), survey, runs.clone(), peers, settings);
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
        let log = LogActor::new(log, lock, writes, router.clone()).map_err(&no_thread)?;

        // State, with the two roles that feed it. A witness has none of this.
        let mut thread = None;
        let mut first_messages = Vec::new();
        let mut database = None;
        if let Some(mut state) = state {
            let learner = state.learner.beside_acceptor(run.hosted.accepts).with_log_on_disk(true);
            roles.insert(RoleKind::Learner, Box::new(learner));
            roles.insert(RoleKind::SnapshotSync, Box::new(state.snapshot_sync));
            first_messages = state.first_messages;

            let fetched = FetchedStates::default();
            let store = SnapshotStore::new(
                config.service,
                state.snapshots,
                config.database.clone(),
                run.first_configurations(),
                fetched.clone(),
                router.clone(),
            );
            let store = SnapshotStoreActor::new(store, has_threads).map_err(&no_thread)?;
            let mut pool = None;
            if let Some(committer) = &mut state.committer {
                committer.has_threads = has_threads;
                let opened = database_of(&mut *state.replica);
                let gateway = mailboxes.gateway.address().recipient();
                let folder = committer.folder.clone();
                let new_pool = |_| QueryPool::new(folder, has_threads, gateway, router.clone());
                pool = opened.reader().map(new_pool);
                database = Some((opened.adds_data(), pool.is_some()));
            }
            let applier = Applier::new(
                state.replica,
                state.snapshot_schedule,
                state.committer,
                state.watches,
                fetched,
                router.clone(),
            )
            .with_database(pool, state.held);
            thread = has_threads.then(Arbiter::try_new).transpose().map_err(&no_thread)?;
            mailboxes.snapshot_store.run(store);
            let apply = ApplyActor::new(applier);
            if let Some(mailbox) = mailboxes.short_calls {
                let address = Addr::new(mailboxes.apply.sender());
                mailbox.run(ShortCallActor::new(&apply, address, router.clone()));
            }
            run_apply(apply, mailboxes.apply, thread.as_ref());
        }

        // Gateway
        let mut gateway = GatewayActor::new(
            parts::gateway_options(config),
            config.service.check_command,
            (config.address.clone(), run.genesis.clone()),
            run.next,
            leader.clone(),
            router.clone(),
        )
        .with_heartbeat_interval(config.cluster.election.heartbeat_interval);
        if let Some((adds_data, is_pooled)) = database {
            gateway = gateway.with_database(adds_data, is_pooled);
        }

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
        router.update_exports();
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
    /// If it exists, all inputs of the apply actor pass it.
    short_calls: Option<Context<ShortCallActor>>,
    snapshot_store: Context<SnapshotStoreActor>,
    gateway: Context<GatewayActor>,
    upkeep: Context<UpkeepActor>,
}

/// What the router takes from the parts of a node before they run.
struct KnownAtStart {
    upkeep: UpkeepStatus,
    silent_until: Time,
    exports: Option<Exports>,
    retained: RetainedLog,
    backups: KnownBackups,
}

impl Mailboxes {
    fn new(hosted: HostedRoles, runs_short_calls: bool) -> Self {
        Mailboxes {
            roles: hosted.roles().map(|kind| (kind, Context::new())).collect(),
            log: Context::new(),
            apply: channel(MAILBOX).1,
            short_calls: runs_short_calls.then(Context::new),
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
        let (apply, queries) = match &self.short_calls {
            Some(mailbox) => (mailbox.address().recipient(), mailbox.address().recipient()),
            None => (apply.clone().recipient(), apply.recipient()),
        };
        let router = Router {
            me: config.me,
            incarnation: run.incarnation,
            clock,
            observer,
            roles: roles.collect(),
            extended_roles: self
                .roles
                .iter()
                .map(|(kind, role)| (*kind, role.address().recipient()))
                .collect(),
            log: self.log.address().recipient(),
            lease_store: self.log.address().recipient(),
            chosen_log: ChosenLog {
                retained: known.retained,
                learner: self
                    .roles
                    .get(&RoleKind::Learner)
                    .map(|mailbox| mailbox.address().recipient()),
                disk: self.log.address().recipient(),
            },
            state: run.hosted.learns.then(|| StateActors {
                apply,
                queries,
                snapshot_store: self.snapshot_store.address().recipient(),
            }),
            gateway: self.gateway.address().recipient(),
            peers: OnceLock::new(),
            upkeep: UpkeepHandle::new(self.upkeep.address().recipient(), known.upkeep),
            failures: failing,
            load: Load::default(),
            exports: known.exports.map(Into::into),
            view_gate: Default::default(),
            forks: Forks::new(config.me, run.forks.clone(), self.log.address().recipient()),
            backups: known.backups,
            silent_until: known.silent_until,
            http: OnceLock::new(),
        };
        (Arc::new(router), failures)
    }
}
