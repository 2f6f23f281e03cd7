//! Starts a node: recovers its state from the disk, connects its actors and runs them.

mod diagram;

use std::collections::BTreeMap;
use std::io;
use std::marker::PhantomData;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use actix::dev::channel::channel;
use actix::{Addr, Arbiter, AsyncContext, Context};
use paxos_core::service::replica::service_of_snapshot;
use paxos_core::{
    Acceptor, AcceptorOptions, Applied, Configurations, Election, ElectionPolicy,
    EventBufferOptions, FrameworkVersion, HostedRoles, Learner, LearnerOptions, MembershipStatus,
    NodeId, Proposer, ProposerOptions, Recovered, Replica, Role, RoleKind, Slot, SnapshotSchedule,
    SnapshotSync, SnapshotSyncOptions, StateMachine, Upgrader,
};
use paxos_net::{Client, Endpoint, EndpointConfig, Entropy};
use tokio::sync::mpsc::unbounded_channel;

use crate::actors::apply::ApplyActor;
use crate::actors::apply::timed::Timed;
use crate::actors::apply::watches::{WatchOptions, Watches};
use crate::actors::ingress::Ingress;
use crate::actors::log::LogActor;
use crate::actors::role::{MAILBOX, RoleActor};
use crate::actors::snapshot_store::{FetchedStates, SnapshotStore, SnapshotStoreActor};
use crate::config::cluster_file::ClusterFile;
use crate::config::settings::NodeSettings;
use crate::config::start_error::StartError;
use crate::gateway::{GatewayActor, GatewayOptions};
use crate::log::{Disk, Log, Snapshots};
use crate::node::{Actors, Node, NodeConfig};
use crate::runtime::environment::{Environment, Writes};
use crate::runtime::load::Load;
use crate::runtime::peers::Peers;
use crate::runtime::router::{Router, StateActors};
use crate::runtime::upgrades::Upgrades;

/// The identity of the application to which a node belongs. It is the same at every node, so that
/// the application can repeat a command at another one.
const LOCAL_CLIENT: &str = "app";

/// Starts a node. Everything that can fail comes before the first actor runs.
pub(crate) fn start<S: StateMachine>(
    environment: Environment,
    config: NodeConfig,
    settings: &NodeSettings,
) -> Result<Node<S>, StartError> {
    let address = config.address()?.to_owned();
    let NodeConfig { cluster, node: me, folder, bind, .. } = config;
    let Environment { credentials, disk, snapshots, lock, writes, clock, network, .. } =
        environment;
    let cluster = cluster.with_default_service(S::NAME);
    check_service::<S>(&cluster.service, cluster.service_version)?;
    let (log, recovered, identity) = Log::open(disk, cluster.cluster, me, cluster.log.clone())?;
    check_service::<S>(&identity.genesis.service, identity.genesis.service_version)?;
    let incarnation = log.incarnation();
    let genesis = Configurations::genesis(identity.genesis.clone());
    let recover =
        || State::<Timed<S>>::recover(me, snapshots, &cluster, &recovered, genesis.clone());
    let state = identity.role.learns().then(recover).transpose()?;
    let initial = || MembershipStatus { configurations: genesis.clone(), settled: true };
    let membership = state.as_ref().map_or_else(initial, |state| state.learner.membership_status());
    let mut hosted = HostedRoles::of(me, identity.role, &membership.configurations);
    hosted.leads = hosted.learns && settings.leads.unwrap_or(hosted.leads);
    let newest = &membership.configurations.newest().1;
    let graph = diagram::draw(&cluster, (me, hosted), &folder, newest);

    // The contexts provide the addresses of the actors before the actors run.
    let roles: BTreeMap<_, _> =
        hosted.roles().map(|kind| (kind, Context::<RoleActor>::new())).collect();
    let (log_context, gateway_context) = (Context::new(), Context::new());
    let snapshot_context = Context::<SnapshotStoreActor<Timed<S>>>::new();
    // The actor of the state machine may run on another thread, where its context is created.
    let (sender, apply_receiver) = channel(MAILBOX);
    let apply = Addr::<ApplyActor<Timed<S>>>::new(sender);
    let (failing, failures) = unbounded_channel();
    let stored = log.version();
    let offered = if settings.hold_upgrade { stored } else { FrameworkVersion::LATEST };
    let upgrader = Upgrader::new(me, incarnation, offered, stored);
    let router = Arc::new(Router {
        me,
        incarnation,
        clock,
        observer: environment.observer,
        roles: roles.iter().map(|(kind, role)| (*kind, role.address().recipient())).collect(),
        log: log_context.address().recipient(),
        state: hosted.learns.then(|| StateActors {
            apply: apply.recipient(),
            snapshot_store: snapshot_context.address().recipient(),
        }),
        gateway: gateway_context.address().recipient(),
        peers: OnceLock::new(),
        upgrades: Upgrades::new(upgrader, log_context.address().recipient()),
        failures: failing,
        load: Load::default(),
        http: OnceLock::new(),
    });

    let leader = Arc::new(AtomicU64::new(0));
    let ingress = Ingress::new(router.clone(), leader.clone(), recovered.peers.clone());
    let listening = EndpointConfig {
        node: me,
        cluster: cluster.cluster,
        genesis: identity.genesis.fingerprint(),
        service_name: cluster.service.clone(),
        service_version: S::VERSION,
        incarnation,
        nonce: random(&network.entropy)?,
        synced: recovered.synced(),
        credentials: credentials.clone(),
        bind: bind.map_or_else(|| resolve(&address), Ok)?,
        codec: cluster.codec,
        limits: cluster.limits.clone(),
        addresses: cluster.nodes.clone(),
        service: Arc::new(ingress),
    };
    let endpoint = Endpoint::bind_on(listening, &network)?;
    let listening = endpoint.local_addr().map_err(|error| StartError::Address {
        address: address.clone(),
        reason: error.to_string(),
    })?;
    let (links, runs) = (endpoint.links(), &recovered.peers);
    let peers = Peers::new((me, S::VERSION), hosted, links, &cluster.nodes, runs, membership);
    if router.peers.set(peers).is_err() {
        unreachable!("the peers of a node are set only here");
    }
    let local = endpoint.local_node(LOCAL_CLIENT);
    let client = Client::new_local(cluster.client(credentials), &network, local)
        .map_err(|error| StartError::System { what: "client", reason: error.to_string() })?;
    let now = router.clock.now();
    let election = cluster.election.clone();
    let external = election.policy == ElectionPolicy::External;
    let proposer = ProposerOptions {
        // A leader confirms its leadership as often as it sends heartbeats. It waits for its
        // followers as long as they wait for it.
        confirm_every: election.heartbeat_interval,
        quorum_timeout: election.suspect_after,
        ..ProposerOptions::default()
    };
    let seed = random(&network.entropy)?;
    let election = Election::new(me, incarnation, election, genesis.clone(), seed, now)
        .with_service_version(S::VERSION)
        .beside_proposer(hosted.leads);
    let election = (environment.election)(election);
    let threads = matches!(writes, Writes::Thread);
    let log = LogActor::new(log, lock, writes, router.clone()).map_err(thread_error)?;
    let next = state.as_ref().map_or(Slot::FIRST, |state| state.replica.next());

    let mut thread = None;
    let mut hosts: BTreeMap<RoleKind, Box<dyn Role>> = [(RoleKind::Election, election)].into();
    let mut first_messages = Vec::new();
    if let Some(state) = state {
        let State { learner, replica, snapshot_schedule, watches, snapshot_sync, snapshots } =
            state;
        router.upgrades.on_applied(replica.framework_version());
        let learner = learner.beside_acceptor(hosted.accepts);
        first_messages.push(learner.advanced());
        first_messages.extend(snapshots.start_messages());
        hosts.insert(RoleKind::Learner, Box::new(learner));
        hosts.insert(RoleKind::SnapshotSync, Box::new(snapshot_sync));
        let fetched = FetchedStates::default();
        let store = SnapshotStore::new(snapshots, genesis.clone(), fetched.clone(), router.clone());
        let store = SnapshotStoreActor::new(store, threads).map_err(thread_error)?;
        thread = threads.then(Arbiter::try_new).transpose().map_err(thread_error)?;
        snapshot_context.run(store);
        let apply = ApplyActor::new(replica, (snapshot_schedule, watches), fetched, router.clone());
        let run = move || drop(Context::with_receiver(apply_receiver).run(apply));
        match &thread {
            Some(thread) => drop(thread.spawn_fn(run)),
            None => run(),
        }
    }
    if hosted.accepts {
        let (lease, beside_replica) = (identity.genesis.lease, hosted.learns);
        let options = AcceptorOptions { lease, beside_replica, ..AcceptorOptions::default() };
        let acceptor = Acceptor::recover(me, options, &recovered, now);
        hosts.insert(RoleKind::Acceptor, Box::new(acceptor));
    }
    if hosted.leads {
        let proposer = Proposer::new(me, incarnation, proposer, genesis);
        hosts.insert(RoleKind::Proposer, Box::new(proposer));
    }
    for (kind, context) in roles {
        let role = hosts.remove(&kind).expect("there is a role for each context");
        context.run(RoleActor::new(kind, role, router.clone()));
    }
    first_messages.into_iter().for_each(|message| router.send_local(message));
    log_context.run(log);
    // A gateway waits twice as long for a leader as followers do, since an election is over by
    // then.
    let leader_timeout = 2 * cluster.election.suspect_after;
    gateway_context.run(GatewayActor::new(
        GatewayOptions { leader_timeout, ..cluster.gateway },
        Replica::<S>::check_command,
        (address, identity.genesis),
        next,
        leader.clone(),
        router.clone(),
    ));
    let (address, service) = (listening, PhantomData);
    let actors = Actors { router, thread };
    Ok(Node {
        actors,
        endpoint,
        address,
        graph,
        external,
        leader,
        client,
        http: None,
        failures,
        service,
    })
}

/// The recovered state, with which the learner, the state machine and the snapshot store start.
struct State<S: StateMachine> {
    /// The learner, which knows the log.
    learner: Learner,
    /// The state machine, which has applied all chosen values.
    replica: Replica<S>,
    /// The applied values that no snapshot contains yet.
    snapshot_schedule: SnapshotSchedule,
    /// The newest events, for watchers.
    watches: Watches,
    /// The snapshot sync role, which does not know the snapshots yet.
    snapshot_sync: SnapshotSync,
    /// The stored snapshots.
    snapshots: Snapshots,
}

impl<S: StateMachine> State<S> {
    /// Restores the newest snapshot, if there is one, and applies the chosen values of the log that
    /// follow it.
    fn recover(
        me: NodeId,
        disk: Box<dyn Disk + Send>,
        cluster: &ClusterFile,
        recovered: &Recovered,
        genesis: Configurations,
    ) -> Result<Self, StartError> {
        let options = &cluster.snapshots;
        let mut snapshots = Snapshots::open(disk, cluster.cluster, options.keep)?;
        let begun = Instant::now();
        let newest = snapshots.newest()?;
        let replica = Replica::<S>::from_snapshot(newest.as_deref(), genesis);
        let mut replica = replica.map_err(|error| {
            // If another program has written the snapshot, the error says so.
            let written = newest.as_deref().and_then(|bytes| service_of_snapshot(bytes).ok());
            let checked = written.map(|(name, version)| check_service::<S>(&name, version));
            checked.and_then(Result::err).unwrap_or_else(|| error.into())
        })?;
        let seconds = begun.elapsed().as_secs_f64();
        tracing::info!("newest snapshot: {}, restored in {seconds:.3} s", snapshots.read_times());
        snapshots.reaches(recovered.trimmed)?;
        let restored = replica.restored();
        let next = restored.next;
        let learner = Learner::recover(me, LearnerOptions::default(), restored, recovered);
        check_service::<S>(S::NAME, learner.configurations().newest().1.service_version)?;
        let mut snapshot_schedule = SnapshotSchedule::new(options.every_bytes, snapshots.bytes());
        let (begun, mut commands) = (Instant::now(), 0);
        let limits = (WatchOptions::default(), EventBufferOptions::default());
        let mut watches = Watches::new(limits.0, limits.1, replica.next());
        for (slot, value) in learner.chosen(next) {
            let Applied { outcomes, events, .. } = replica.apply(slot, value)?;
            commands += outcomes.len();
            watches.add(slot, &events);
            snapshot_schedule.add(slot, value, replica.configurations());
        }
        let seconds = begun.elapsed().as_secs_f64();
        tracing::info!(commands, "commands after the snapshot applied in {seconds:.3} s");
        let options = SnapshotSyncOptions::paced(options.fetch_bytes_per_second);
        let snapshot_sync = SnapshotSync::new(me, options);
        Ok(State { learner, replica, snapshot_schedule, watches, snapshot_sync, snapshots })
    }
}

/// Checks that this program can run the service of the cluster.
fn check_service<S: StateMachine>(service: &str, version: u32) -> Result<(), StartError> {
    if service != S::NAME {
        return Err(StartError::OtherService { runs: service.to_owned(), program: S::NAME });
    }
    if version > S::VERSION {
        return Err(StartError::OldProgram { runs: version, supports: S::VERSION });
    }
    Ok(())
}

fn resolve(address: &str) -> Result<SocketAddr, StartError> {
    let failed = |reason: String| StartError::Address { address: address.to_owned(), reason };
    let mut found = address.to_socket_addrs().map_err(|error| failed(error.to_string()))?;
    found.next().ok_or_else(|| failed("it resolves to no address".to_owned()))
}

fn random(entropy: &Entropy) -> Result<u64, StartError> {
    entropy
        .draw()
        .map_err(|error| StartError::System { what: "random numbers", reason: error.to_string() })
}

fn thread_error(error: io::Error) -> StartError {
    StartError::System { what: "thread", reason: error.to_string() }
}
