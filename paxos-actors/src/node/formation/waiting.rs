//! A node without data waits, until the members of a cluster dial it or an admin orders a founding.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::NodeId;
use paxos_core::internal::ClusterId;
use paxos_net::internal::{
    ClusterSearch, Discovery, FoundMember, FoundingStance, IncomingOrder, MemberDials, PeerAnswer,
    PeerAnswers, SeveralClusters, WaitingEndpoint, WaitingPeer, describe_silence,
};
use paxos_net::{Credentials, PeerList};
use tokio::time::sleep;

use super::host::{PeerHost, addresses_of};
use super::survey::FoundingTerms;
use super::{HostReport, LOG_TARGET, founder, joining};
use crate::config::start_error::StartError;
use crate::node::rejoin::{Rejoin, Setback, warn_of};

/// The pause between two rounds of questions, while members dial this node.
const DIALLED_INTERVAL: Duration = Duration::from_millis(200);

/// The pause at all other times. An order or a first dial ends it.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// The first reason for a wait, before any peer has answered.
const ASKING: &str = "this host asks its peers for their cluster";

/// A node without data, from its first question until it has a directory.
pub(super) struct WaitingNode {
    host: Arc<PeerHost>,
    bind: SocketAddr,
    /// The last warning about several clusters.
    warned: Option<SeveralClusters>,
    credentials: Credentials,
    discovery: Discovery,
    /// `None` while the node asks for a life, for which its port must be free.
    endpoint: Option<WaitingEndpoint>,
    /// The order that has ended the last pause.
    order: Option<IncomingOrder>,
    stance: Arc<Stance>,
    on_wait: HostReport,
}

/// What the node tells its peers. It uses the same for its own decision.
struct Stance {
    host: Arc<PeerHost>,
    /// Whether the node has run in this process, so that it cannot become another one.
    has_run: bool,
    /// Only the endpoint writes them.
    dials: MemberDials,
    /// Only the waiting node writes it.
    reason: Mutex<String>,
}

impl WaitingNode {
    pub(super) fn new(
        host: Arc<PeerHost>,
        bind: SocketAddr,
        has_run: bool,
        on_wait: HostReport,
    ) -> Result<Self, StartError> {
        let credentials = host.waiting_credentials()?;
        on_wait(&credentials, ASKING)?;
        let discovery = Discovery::new(&host.admin()?, &host.network);
        let reason = Mutex::new(ASKING.to_owned());
        Ok(WaitingNode {
            stance: Arc::new(Stance {
                host: host.clone(),
                has_run,
                dials: MemberDials::default(),
                reason,
            }),
            host,
            bind,
            warned: None,
            credentials,
            discovery: discovery.map_err(StartError::lacks("client"))?,
            endpoint: None,
            order: None,
            on_wait,
        })
    }

    /// Obeys an order, or asks all peers once and acts on their answers. After `Ok`, the node has a
    /// data directory. `loss` says why it has none, unless its volume is missing. `own_ids` are
    /// those of its damaged data, or of its last run.
    pub(super) async fn step(
        &mut self,
        loss: Option<&StartError>,
        own_ids: Option<(ClusterId, NodeId)>,
    ) -> Result<(), Setback> {
        if let Some(order) = self.order.take() {
            return self.obey(order).await;
        }
        let Some(loss) = loss else {
            let missing = self.host.folder.missing_volume();
            return Err(Setback::Wait(
                missing.map_or(ASKING.into(), |why| format!("this host {why}")),
            ));
        };
        let cluster = self.only_cluster(own_ids.map(|(cluster, _)| cluster))?;
        self.open_endpoint()?;
        let endpoint = self.endpoint.as_mut().expect("it was just opened");
        let search = tokio::select! {
            biased;
            order = endpoint.next_order() => return self.obey(order).await,
            search = self.stance.search(&self.discovery, cluster) => search,
        };
        match search.found {
            Ok(Some(found)) => {
                if let Some(several) = search.several.filter(|_| cluster.is_none())
                    && self.warned.as_ref() != Some(&several)
                {
                    let chosen = found.cluster;
                    tracing::warn!(target: LOG_TARGET, "{several}. Most peers are in {chosen}");
                    self.warned = Some(several);
                }
                self.join(&found, &search.answers, loss, own_ids.map(|(_, node)| node)).await
            }
            Ok(None) => Err(Setback::Wait(self.describe_absence(&search.answers)?)),
            Err(several) => Err(Setback::Wait(format!(
                "{several}. Stop all but one, or choose one with PAXOS_CLUSTER_ID"
            ))),
        }
    }

    /// Reports why the last step has failed, and pauses.
    pub(super) async fn wait(&mut self, mut why: String) -> Result<(), StartError> {
        self.open_endpoint()?;
        let is_dialled = !self.stance.dials.recent().is_empty();
        // A published port or NAT can map one port to another, so this is no error.
        if !is_dialled && !self.host.address.ends_with(&format!(":{}", self.bind.port())) {
            why += &format!(
                ". This host listens on port {} because of PAXOS_BIND or --bind, but its peers \
                 dial {}",
                self.bind.port(),
                self.host.address
            );
        }
        self.report(why)?;
        let endpoint = self.endpoint.as_mut().expect("it was just opened");
        tokio::select! {
            biased;
            order = endpoint.next_order() => self.order = Some(order),
            () = self.stance.dials.added() => {}
            () = sleep(if is_dialled { DIALLED_INTERVAL } else { IDLE_INTERVAL }) => {}
        }
        Ok(())
    }

    pub(super) async fn close_endpoint(&mut self) {
        self.order = None;
        if let Some(endpoint) = self.endpoint.take() {
            endpoint.close().await;
        }
    }

    fn report(&self, why: String) -> Result<(), StartError> {
        (self.on_wait)(&self.credentials, &why)?;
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
        let nonce = self.host.draw()?;
        let stance = self.stance.clone();
        let terms = self.host.terms(&self.host.settings()?);
        let answer = move || {
            let host = &stance.host;
            let date_s = host.clock.date().as_secs();
            let founding = FoundingStance { obstacle: stance.obstacle(), date_s };
            let reason = stance.reason.lock().clone();
            WaitingPeer::new(host.address.clone(), nonce, terms.clone(), founding, reason)
        };
        self.endpoint = Some(WaitingEndpoint::bind(
            self.bind,
            &self.host.network,
            &self.credentials,
            self.stance.dials.clone(),
            Arc::new(answer),
        )?);
        Ok(())
    }

    /// The cluster that this host may join; `None` if it may join any.
    fn only_cluster(&self, own: Option<ClusterId>) -> Result<Option<ClusterId>, Setback> {
        let named = self.host.folder.named_cluster()?.or(own);
        match (self.host.config.cluster, named) {
            (Some(pinned), Some(named)) if pinned != named => Err(Setback::Wait(format!(
                "PAXOS_CLUSTER_ID is {pinned}, but this host has been a member of cluster {named}: \
                 correct the variable, or empty {}",
                self.host.folder.path.display()
            ))),
            (pinned, named) => Ok(pinned.or(named)),
        }
    }

    /// Why the node waits if no member of a cluster that it may join has answered.
    fn describe_absence(&self, answers: &PeerAnswers) -> Result<String, StartError> {
        let host = &self.host;
        let own_obstacle = self.stance.obstacle();
        let terms = host.terms(&host.settings()?);
        let terms = FoundingTerms { agreed: &terms, has_backup: true };
        let mut problems =
            Vec::from_iter(own_obstacle.iter().map(|why| format!("this host {why}")));
        for (entry, answer) in answers.iter().filter(|(entry, _)| !host.is_own(entry)) {
            match answer {
                Err(error) => problems.push(describe_silence(entry, error)),
                // Hosts that have lost their volumes together would all repeat each other.
                Ok(PeerAnswer::Waiting(_)) if own_obstacle.is_some() => {}
                Ok(answer) => problems.extend(terms.check(entry, answer).err()),
            }
        }
        if own_obstacle.is_some() {
            return Ok(problems.join("; "));
        }
        let command = match host.config.restore_command() {
            Some(command) => format!("PAXOS_RESTORE restores nothing: run `{command}` once"),
            None => "To create a cluster, run `init` once, or `restore BACKUP`".to_owned(),
        };
        let found = if problems.is_empty() {
            "all peers are empty".to_owned()
        } else {
            problems.join("; ")
        };
        Ok(format!(
            "no cluster answers: {found}. If these hosts had data, mount their volumes. {command}"
        ))
    }

    async fn obey(&mut self, order: IncomingOrder) -> Result<(), Setback> {
        self.report("this host founds a cluster, as an admin has ordered".to_owned())?;
        let own_obstacle = || self.stance.obstacle();
        let founded = founder::obey(&self.host, order, &self.discovery, &own_obstacle);
        founded.await.map_err(|why| Setback::Wait(format!("an order has founded nothing: {why}")))
    }

    async fn join(
        &mut self,
        found: &FoundMember,
        answers: &PeerAnswers,
        loss: &StartError,
        former: Option<NodeId>,
    ) -> Result<(), Setback> {
        let host = self.host.clone();
        let cluster = found.cluster;
        host.service.check_runs(&found.service, 1)?;
        let dials = self.stance.dials.recent();
        let node = joining::dialled_node(found, answers, &dials, &host.address, former);
        let node = node.map_err(Setback::Wait)?;

        let client = joining::client_of(&host, found)?;
        let have_all_answered = answers.values().all(Result::is_ok);
        let membership = joining::confirm_membership(&host, &client, node, have_all_answered).await;
        client.close().await;
        let membership = membership?;

        // The folder names the cluster only now. A survivor without a quorum would otherwise mark
        // each emptied host again, and these would refuse the restore.
        if host.folder.missing_volume().is_some() {
            return Err(Setback::Wait("the folder of this host has just changed".to_owned()));
        }
        let settings = host.settings()?;
        let mut config = host.config_of_member(cluster, node, addresses_of(&membership), &settings);
        host.folder.create_data_directory()?;
        host.write_files(&config)?;
        self.close_endpoint().await;

        // Members that have moved answer at other addresses than the membership has.
        config.cluster.nodes.extend(found.nodes.clone());
        config.bind = Some(self.bind);
        let on_wait = self.on_wait.clone();
        let credentials = self.credentials.clone();
        let on_wait = Box::new(move |why: &str| on_wait(&credentials, why));
        let mut rejoin = Rejoin::new(config, host.folder.data.clone(), host.service, on_wait);
        rejoin.is_dialled = true;
        rejoin.try_once(loss).await?;
        tracing::info!(target: LOG_TARGET, "joins cluster {cluster} as node {}", node.0);
        // A new host begins as a learner, so a voter has had data.
        if membership.quorums.contains(node) || former.is_some() {
            warn_of(loss);
        }
        Ok(())
    }
}

impl Stance {
    /// Asks the listed peers. If none of them has a cluster, it asks the hosts that dial this one:
    /// the list of a host need not have the members that were added later.
    async fn search(&self, discovery: &Discovery, cluster: Option<ClusterId>) -> ClusterSearch {
        let listed = &self.host.config.peers;
        let search = discovery.find_cluster(listed, cluster, None).await;
        let callers = self.dials.recent().into_iter().map(|dial| dial.from.to_string());
        let callers = Vec::from_iter(callers.collect::<BTreeSet<_>>()).join(",");
        if matches!(search.found, Ok(None))
            && let Ok(callers) = callers.parse::<PeerList>()
            && let of_callers = discovery.find_cluster(&callers, cluster, None).await
            && !matches!(of_callers.found, Ok(None))
        {
            return of_callers;
        }
        search
    }

    /// Why no cluster may be founded with this node, as words that follow its name.
    fn obstacle(&self) -> Option<String> {
        let folder = &self.host.folder;
        if let Some(missing) = folder.missing_volume() {
            return Some(missing);
        }
        if let Some(pinned) = self.host.config.cluster {
            return Some(format!(
                "has PAXOS_CLUSTER_ID, and waits for cluster {pinned}. If all its disks are lost, \
                 remove that variable on all hosts, and run `restore BACKUP` or `init`"
            ));
        }
        let start_over = format!(
            "If all its disks are lost, empty {} on all hosts, and run `restore BACKUP` or `init`",
            folder.path.display()
        );
        if !folder.is_empty() {
            let data = folder.data.display();
            return Some(format!(
                "has damaged data in {data}, and waits for its cluster. To start over, move that \
                 data away. {start_over}"
            ));
        }
        match folder.named_cluster() {
            Ok(None) => {}
            Ok(Some(cluster)) => {
                return Some(format!(
                    "has been a member of cluster {cluster}, and waits for it. {start_over}"
                ));
            }
            Err(error) => return Some(format!("has a cluster file that it cannot read: {error}")),
        }
        if self.has_run {
            return Some(
                "has run as a member in this process: restart it to start over".to_owned(),
            );
        }
        let dial = self.dials.recent().into_iter().next()?;
        Some(format!(
            "is dialled by {} as node {} of cluster {}. Give both the same secret. To start \
             over, stop that member, and repeat the command after 10 s",
            dial.from, dial.node.0, dial.cluster
        ))
    }
}
