//! A node without data asks its peers round after round, until it can join or found a cluster.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::internal::FoundingRounds;
use paxos_core::{ClusterId, NodeId};
use paxos_net::identity::ANY_CLUSTER;
use paxos_net::internal::{
    DiallingMembers, Discovery, FoundMember, PeerAnswer, PeerAnswers, WaitingEndpoint, WaitingPeer,
};
use paxos_net::{Client, ClientConfig, Credentials, Identity};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::folder::NodeFolder;
use super::founding::Founding;
use super::plan::FormationPlan;
use super::survey::PeerSurvey;
use super::{Formation, LOG_TARGET, joining};
use crate::config::listen_address;
use crate::config::start_error::StartError;
use crate::node::bootstrap::restore::NewCluster;
use crate::node::config::NodeConfig;
use crate::node::rejoin::{Rejoin, Setback, WaitReport, warn_of};
use crate::runtime::clock::Clock;
use crate::runtime::router::STACK_BYTES;

/// The pause between two rounds of questions.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);

/// A founder listens for this long first. A member that the list omits dials it within this time.
const LISTEN_TIME: Duration = Duration::from_secs(1);

/// After the first answer of a member, the other peers have this long to show a second cluster.
const FURTHER_ANSWERS: Duration = Duration::from_millis(300);

/// The first reason for a wait, before any peer has answered.
const ASKING: &str = "this node asks them for their cluster";

const CONFIRMING: &str =
    "all peers are empty, and this node confirms that before it founds a cluster";

/// A node without data, from its first question until it has a directory.
pub(super) struct WaitingNode<'a> {
    formation: &'a Formation,
    /// It has the listed peers as its nodes, and no cluster.
    config: &'a NodeConfig,
    address: &'a str,
    admin: Credentials,
    discovery: Discovery,
    /// `None` while the node asks for a life, for which its port must be free.
    endpoint: Option<WaitingEndpoint>,
    /// When the endpoint was opened.
    listens_since: Instant,
    rounds: FoundingRounds,
    stance: Arc<Stance>,
    on_wait: Arc<WaitReport>,
}

/// What the node tells its peers. It uses the same for its own decision.
struct Stance {
    plan: FormationPlan,
    folder: NodeFolder,
    /// Only the endpoint writes them.
    dialling: DiallingMembers,
    /// The cluster that has answered in the last round.
    cluster: Mutex<Option<ClusterId>>,
    reason: Mutex<String>,
}

impl<'a> WaitingNode<'a> {
    pub(super) fn new(
        formation: &'a Formation,
        config: &'a NodeConfig,
        on_wait: Arc<WaitReport>,
    ) -> Result<Self, StartError> {
        let Formation { plan, folder, .. } = formation;
        let address = config.address()?;
        // The probes of a waiting node need a certificate in its folder.
        folder.write_certificate(plan, &Identity::peer(ANY_CLUSTER, NodeId(0)), address)?;
        on_wait(ASKING)?;
        let admin = plan.admin()?;
        let stance = Stance {
            plan: plan.clone(),
            folder: folder.clone(),
            dialling: DiallingMembers::default(),
            cluster: Mutex::default(),
            reason: Mutex::new(ASKING.to_owned()),
        };
        Ok(WaitingNode {
            formation,
            config,
            address,
            discovery: Discovery::new(&admin, &config.network)
                .map_err(StartError::lacks("client"))?,
            admin,
            endpoint: None,
            listens_since: Instant::now(),
            rounds: FoundingRounds::default(),
            stance: Arc::new(stance),
            on_wait,
        })
    }

    /// Asks all peers once, and acts on their answers. After `Ok`, the node has a data directory.
    pub(super) async fn step(&mut self, loss: &StartError) -> Result<(), Setback> {
        self.open_endpoint()?;
        let plan = &self.formation.plan;
        let has_listened = self.listens_since.elapsed() >= LISTEN_TIME;
        let answers = self.ask_peers().await;
        let survey = PeerSurvey::of(&answers, &plan.terms(), plan.config.cluster);
        *self.stance.cluster.lock() = match &survey {
            PeerSurvey::Cluster(member) => Some(member.cluster),
            _ => None,
        };
        let founder = &plan.config.peers.addresses()[0];
        let why = match (survey, self.stance.objection()) {
            (PeerSurvey::Cluster(member), _) => return self.join(member, &answers, loss).await,
            (PeerSurvey::Blocked(why), _) => why,
            (PeerSurvey::AllEmpty(_), Some(objection)) => format!("this node {objection}"),
            _ if self.address != founder => {
                format!("all peers are empty, and {founder} founds the cluster")
            }
            (PeerSurvey::AllEmpty(nonces), None) => {
                if self.rounds.confirm(nonces) && has_listened {
                    return Ok(self.found().await?);
                }
                CONFIRMING.to_owned()
            }
        };
        Err(Setback::Wait(why))
    }

    /// Reports why the last step has failed, and pauses.
    pub(super) async fn wait(&mut self, why: String) -> Result<(), StartError> {
        self.open_endpoint()?;
        self.report(why)?;
        sleep(ROUND_INTERVAL).await;
        Ok(())
    }

    pub(super) async fn close_endpoint(&mut self) {
        if let Some(endpoint) = self.endpoint.take() {
            endpoint.close().await;
        }
    }

    fn report(&self, why: String) -> Result<(), StartError> {
        (self.on_wait)(&why)?;
        let mut reason = self.stance.reason.lock();
        if *reason != why {
            tracing::info!(target: LOG_TARGET, "waiting: {why}");
            *reason = why;
        }
        Ok(())
    }

    /// Invariant: each endpoint has a new nonce. While the last one was closed, the node may have
    /// had a life in a cluster.
    fn open_endpoint(&mut self) -> Result<(), StartError> {
        if self.endpoint.is_some() {
            return Ok(());
        }
        let NodeConfig { cluster, node, bind, network, .. } = self.config;
        let nonce = network.entropy.draw().map_err(StartError::lacks("random numbers"))?;
        let stance = self.stance.clone();
        let address = self.address.to_owned();
        let answer = move || WaitingPeer {
            address: address.clone(),
            nonce,
            terms: stance.plan.terms(),
            objection: stance.objection(),
            reason: stance.reason.lock().clone(),
        };
        let bind = bind.map_or_else(|| listen_address::choose(cluster, *node, false), Ok)?;
        let credentials =
            self.formation.plan.credentials(&Identity::peer(ANY_CLUSTER, NodeId(0)))?;
        let dialling = self.stance.dialling.clone();
        self.endpoint =
            Some(WaitingEndpoint::bind(bind, network, &credentials, dialling, Arc::new(answer))?);
        self.listens_since = Instant::now();
        self.rounds = FoundingRounds::default();
        Ok(())
    }

    async fn ask_peers(&self) -> PeerAnswers {
        let listed = self.formation.plan.config.peers.addresses().iter().cloned();
        let others =
            listed.chain(self.stance.dialling.addresses()).filter(|other| other != self.address);
        let patience = |answer: &PeerAnswer| {
            matches!(answer, PeerAnswer::Member(_)).then_some(FURTHER_ANSWERS)
        };
        self.discovery.ask_all(others, None, patience).await
    }

    async fn join(
        &mut self,
        member: FoundMember,
        answers: &PeerAnswers,
        loss: &StartError,
    ) -> Result<(), Setback> {
        let Formation { plan, folder, .. } = self.formation;
        let FoundMember { cluster, service, nodes, .. } = member;
        plan.service.check_runs(&service, 1)?;
        let client = Client::new_on(
            ClientConfig::new(cluster, nodes, self.admin.clone()),
            &self.config.network,
        );
        let client = client.map_err(StartError::lacks("client"))?;
        let client = client.with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS);
        let mut found = joining::find_or_add(&client, cluster, self.address, folder).await;
        // A silent peer may know that the cluster has opened.
        if matches!(found, Err(Setback::Wait(_)))
            && answers.values().all(Result::is_ok)
            && joining::is_lost_founder(&client, self.address).await
        {
            found = Err(Setback::Wait(format!(
                "this node has founded cluster {cluster}, which has not opened as far as the \
                 remaining disks show. Mount any missing volume. If none is missing, stop the \
                 other hosts, move their folders away, and start them again"
            )));
        }
        client.close().await;
        let (node, membership) = found?;
        let nodes = joining::addresses_of(&membership);
        let config = plan.config_of_member(self.config.clone(), cluster, node, nodes)?;
        self.formation.write_files(&config)?;
        self.close_endpoint().await;
        let on_wait = self.on_wait.clone();
        let on_wait = Box::new(move |why: &str| on_wait(why));
        Rejoin::with(config, folder.data.clone(), plan.service, on_wait).try_once(loss).await?;
        tracing::info!(target: LOG_TARGET, "joins cluster {cluster} as node {}", node.0);
        // A new host begins as a learner, so a voter has had data.
        if membership.quorums.contains(node) {
            warn_of(loss);
        }
        Ok(())
    }

    async fn found(&self) -> Result<(), StartError> {
        let Formation { plan, folder, clock, opener } = self.formation;
        let draw =
            || self.config.network.entropy.draw().map_err(StartError::lacks("random numbers"));
        let id = ClusterId(u128::from(draw()?) << 64 | u128::from(draw()?));
        let genesis = plan.genesis()?;
        let overrides_lease = plan.settings.lease.is_some();
        let founding = Founding {
            id,
            cluster: NewCluster { genesis, overrides_lease, clock: clock.clone() },
            data: folder.data.clone(),
            backup: plan.config.restore.clone().map(|path| (path, plan.read_backup.clone())),
            opener: opener.clone(),
        };
        let state = match &plan.config.restore {
            Some(path) => format!("the backup {}", path.display()),
            None => "AN EMPTY STATE".to_owned(),
        };
        self.report(format!("this node founds a cluster with {state}"))?;
        let found = plan.found;
        match clock {
            // The endpoint must answer during a long restore.
            Clock::Machine => in_thread(move || found(founding)).await??,
            Clock::Runtime(_) => found(founding)?,
        }
        let former = folder
            .cluster_file()
            .map(|file| format!(" This host belonged to cluster {}.", file.cluster));
        tracing::warn!(
            target: LOG_TARGET,
            "FOUNDED A NEW CLUSTER WITH {state}, because all listed peers were empty.{} If you \
             expected their data, stop them now, and check their volumes. Otherwise set \
             PAXOS_CLUSTER_ID={id} on all hosts, which forbids a further founding",
            former.unwrap_or_default()
        );
        Ok(())
    }
}

impl Stance {
    /// Why no cluster may be founded with this node.
    fn objection(&self) -> Option<String> {
        if let Some(pinned) = self.plan.config.cluster {
            return Some(format!(
                "has PAXOS_CLUSTER_ID, and waits for cluster {pinned}. If all its disks are lost, \
                 remove that variable on all hosts to restore it or to start over"
            ));
        }
        if self.plan.config.restore_until.is_some() && self.plan.config.restore.is_none() {
            return Some("has PAXOS_RESTORE_UNTIL without PAXOS_RESTORE: set both or none".into());
        }
        if !self.folder.is_empty() {
            let data = self.folder.data.display();
            return Some(format!(
                "has damaged data in {data}. To start over, move that folder away"
            ));
        }
        if let Some(cluster) = *self.cluster.lock() {
            return Some(format!("reaches a member of cluster {cluster}"));
        }
        let member = self.dialling.addresses().into_iter().next()?;
        Some(format!("is dialled by {member}, a member of a cluster. To start over, stop that one"))
    }
}

async fn in_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, StartError> {
    let (sender, result) = oneshot::channel();
    let thread = thread::Builder::new().name("founding".to_owned()).stack_size(STACK_BYTES);
    thread.spawn(move || sender.send(work()).ok()).map_err(StartError::no_thread)?;
    let panicked = "the service has panicked in the founding: read the reason in the log";
    result.await.map_err(|_| StartError::Panicked(panicked.to_owned()))
}
