//! Asks an address which node of which cluster it is.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::NodeId;
use paxos_core::internal::{ClusterId, printable};
use quinn::Connection;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::error::ClientError;
use super::wire::handshake;
use super::{ClientConfig, bind, dial_config};
use crate::pki::credentials::Credentials;
use crate::pki::identity::{ANY_CLUSTER, Identity};
use crate::transport::addresses;
use crate::transport::dial::{self, DialError};
use crate::transport::network::{Network, Sockets};
use crate::transport::packets::DialConfig;
use crate::transport::tls;
use crate::wire::close::{Close, OUTSIDE_DATES};
use crate::wire::codec::Codec;
use crate::wire::discovery::{ANSWER_BYTES_MAX, DISCOVERY_ALPN, WaitingPeer};

/// Time limit for the answer of one address.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// While an address is silent, a further handshake begins at this interval. QUIC repeats the first
/// packet ever more rarely, and would notice a late host only after seconds.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(500);

/// Once an address has answered, silent ones have this long.
pub(super) const FURTHER_ANSWERS: Duration = Duration::from_millis(500);

/// Asks addresses with one socket and one certificate.
#[derive(Clone)]
pub struct Discovery {
    pub(super) asker: Asker,
    /// What the last search for a cluster has left open. Otherwise a host that answers at once
    /// would end every round before a distant member has completed its handshake.
    pub(super) open: Arc<Mutex<Questions>>,
}

/// The part of a [`Discovery`] that each of its questions needs.
#[derive(Clone)]
pub(super) struct Asker {
    quic: quinn::Endpoint,
    config: DialConfig,
    sockets: Arc<dyn Sockets>,
}

/// What runs at an address.
#[derive(Clone, Debug)]
pub enum PeerAnswer {
    /// A node with the data of a cluster.
    Member(FoundMember),
    /// A node that has yet to found or join one.
    Waiting(WaitingPeer),
}

/// A running node, and its cluster.
#[derive(Clone, Debug)]
pub struct FoundMember {
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its id.
    pub node: NodeId,
    /// The service of the cluster.
    pub service: String,
    /// The members that it knows. Its own address is the one at which it has answered.
    pub nodes: BTreeMap<NodeId, String>,
    /// The leader that it knows.
    pub leader: Option<NodeId>,
}

/// The answer of each address, or why there is none.
pub type PeerAnswers = BTreeMap<String, Result<PeerAnswer, DialError>>;

/// The questions that have no answer yet, at most one for each entry of a list.
#[derive(Default)]
pub(super) struct Questions {
    entries: BTreeSet<String>,
    running: JoinSet<EntryAnswer>,
}

/// What runs behind one entry of the list.
pub(super) struct EntryAnswer {
    pub(super) entry: String,
    pub(super) answer: Result<PeerAnswer, DialError>,
    /// The members at each IP address, if the entry is a name of several hosts.
    pub(super) hosts: BTreeMap<String, FoundMember>,
    pub(super) arrived: Instant,
}

impl FoundMember {
    /// The nodes of its cluster according to all answers. A member that has answered is at that
    /// address, even if the others still know an older one.
    pub(crate) fn addresses_in(&self, answers: &PeerAnswers) -> BTreeMap<NodeId, String> {
        let mut reported = BTreeMap::new();
        let mut answered = BTreeMap::new();
        for (address, answer) in answers {
            if let Ok(PeerAnswer::Member(member)) = answer
                && member.cluster == self.cluster
            {
                reported.extend(member.nodes.clone());
                answered.insert(member.node, address.clone());
            }
        }
        reported.extend(answered);
        reported
    }

    /// The configuration of a client of its cluster.
    pub fn into_client_config(self, credentials: Credentials) -> ClientConfig {
        let config = ClientConfig::new(self.cluster, self.nodes, credentials);
        ClientConfig { service: self.service, likely_leader: self.leader, ..config }
    }
}

impl Discovery {
    /// Must be called within a tokio runtime.
    ///
    /// # Errors
    /// [`ClientError::Configuration`] if there is no socket, or if the certificate is unusable.
    pub fn new(credentials: &Credentials, network: &Network) -> Result<Self, ClientError> {
        let tls = tls::discovering(credentials)
            .map_err(|error| ClientError::Configuration(error.to_string()))?;
        let config = dial_config(tls, &network.entropy);
        let asker = Asker { quic: bind(network)?, config, sockets: network.sockets.clone() };
        Ok(Discovery { asker, open: Arc::default() })
    }

    /// Asks all addresses at once, until the deadline. Once `patience_after` returns a time for an
    /// answer, the other addresses have only that long.
    pub async fn ask_all(
        &self,
        addresses: impl IntoIterator<Item = String>,
        deadline: Option<Instant>,
        patience_after: impl Fn(&PeerAnswer) -> Option<Duration>,
    ) -> PeerAnswers {
        let deadline = deadline.unwrap_or_else(|| Instant::now() + ANSWER_TIMEOUT);
        self.asker.ask_all(addresses, deadline, patience_after).await
    }

    /// Asks each IP address of an entry, because one name can lead to several hosts.
    pub async fn ask_each_address(&self, entry: &str) -> PeerAnswers {
        match addresses::lookup(entry).await {
            Ok(found) => {
                let found = found.iter().map(ToString::to_string);
                self.ask_all(found, None, |_| Some(FURTHER_ANSWERS)).await
            }
            Err(reason) => {
                let error = DialError::Resolve { address: entry.to_owned(), reason };
                PeerAnswers::from([(entry.to_owned(), Err(error))])
            }
        }
    }
}

impl Asker {
    async fn ask_all(
        &self,
        addresses: impl IntoIterator<Item = String>,
        mut deadline: Instant,
        patience_after: impl Fn(&PeerAnswer) -> Option<Duration>,
    ) -> PeerAnswers {
        let mut answers = PeerAnswers::new();
        let mut asking = JoinSet::new();
        for address in addresses {
            let silent = DialError::Silent { address: address.clone() };
            if answers.insert(address.clone(), Err(silent)).is_none() {
                let asker = self.clone();
                asking.spawn(async move { (asker.ask(&address, deadline).await, address) });
            }
        }
        while let Ok(Some(joined)) = timeout_at(deadline, asking.join_next()).await {
            let Ok((answer, address)) = joined else { continue };
            if let Some(patience) = answer.as_ref().ok().and_then(&patience_after) {
                deadline = deadline.min(Instant::now() + patience);
            }
            answers.insert(address, answer);
        }
        answers
    }

    /// The IP addresses of a name that may stand for several hosts, and otherwise none. One address
    /// of each family is usual for a single host.
    async fn hosts_behind(&self, address: &str) -> Vec<String> {
        let (Ok(found), Ok(local)) = (addresses::lookup(address).await, self.quic.local_addr())
        else {
            return Vec::new();
        };
        let families = addresses::in_dial_order(found, local).into_iter();
        let (v4, v6): (Vec<_>, Vec<_>) = families.partition(SocketAddr::is_ipv4);
        let hosts = [v4, v6].into_iter().filter(|family| family.len() > 1).flatten();
        hosts.map(|host| host.to_string()).collect()
    }

    /// Returns the result of the first attempt that ends.
    async fn ask(&self, address: &str, deadline: Instant) -> Result<PeerAnswer, DialError> {
        let mut attempts = JoinSet::new();
        loop {
            attempts.spawn(self.clone().attempt(address.to_owned(), deadline));
            tokio::select! {
                biased;
                Some(Ok(answer)) = attempts.join_next() => return answer,
                () = sleep(ATTEMPT_INTERVAL) => {}
            }
            // The first attempt continues, because the link may only be slow.
            if attempts.len() as u32 * ATTEMPT_INTERVAL >= ANSWER_TIMEOUT {
                return Err(DialError::Silent { address: address.to_owned() });
            }
        }
    }

    async fn attempt(self, address: String, deadline: Instant) -> Result<PeerAnswer, DialError> {
        let Asker { quic, config, sockets } = self;
        let addresses = [address.clone()];
        let connection =
            dial::connect(&quic, &sockets, config, ANY_CLUSTER, NodeId(0), &addresses, deadline)
                .await?;
        let alpn = connection.handshake_data().and_then(tls::alpn_of);
        let answer = if alpn.as_deref() == Some(DISCOVERY_ALPN.as_bytes()) {
            read_wait(&connection, &address).await.map(PeerAnswer::Waiting)
        } else {
            read_member(&connection, address).await.map(PeerAnswer::Member)
        };
        Close::DONE.apply(&connection);
        answer
    }
}

impl Questions {
    pub(super) fn ask(&mut self, asker: &Asker, entry: &str, deadline: Instant) {
        if self.entries.insert(entry.to_owned()) {
            self.running.spawn(ask_entry(asker.clone(), entry.to_owned(), deadline));
        }
    }

    /// `None` after the deadline, and if no question is open.
    pub(super) async fn next(&mut self, deadline: Instant) -> Option<EntryAnswer> {
        let answer = timeout_at(deadline, self.running.join_next()).await.ok()??.ok()?;
        self.entries.remove(&answer.entry);
        Some(answer)
    }
}

/// A dial takes the host that answers first, so it would hide a second cluster behind one name.
async fn ask_entry(asker: Asker, entry: String, deadline: Instant) -> EntryAnswer {
    let ask_hosts = async {
        let hosts = timeout_at(deadline, asker.hosts_behind(&entry)).await.unwrap_or_default();
        asker.ask_all(hosts, deadline, |_| Some(FURTHER_ANSWERS)).await
    };
    let (mut answer, answers) = tokio::join!(asker.ask(&entry, deadline), ask_hosts);
    let mut hosts = BTreeMap::new();
    for (address, of_host) in answers {
        if let Ok(PeerAnswer::Member(member)) = of_host {
            hosts.insert(address, member);
        }
    }
    if let Some(member) = hosts.values().next()
        && !matches!(answer, Ok(PeerAnswer::Member(_)))
    {
        answer = Ok(PeerAnswer::Member(member.clone()));
    }
    EntryAnswer { entry, answer, hosts, arrived: Instant::now() }
}

/// The certificate proves the ids.
async fn read_member(connection: &Connection, address: String) -> Result<FoundMember, DialError> {
    let (_, _, greeting) = handshake(connection, Codec::Binary, &address, None).await?;
    let welcome = greeting.welcome;
    if tls::identity_of(connection) != Some(Identity::peer(welcome.cluster, welcome.node)) {
        return Err(DialError::Certificate("it has the certificate of another node".to_owned()));
    }
    let mut nodes = welcome.addresses;
    nodes.insert(welcome.node, address);
    Ok(FoundMember {
        cluster: welcome.cluster,
        node: welcome.node,
        service: welcome.service,
        nodes,
        leader: welcome.leader,
    })
}

async fn read_wait(connection: &Connection, address: &str) -> Result<WaitingPeer, DialError> {
    let lost = |error| DialError::from_connection(&error, address);
    let (mut question, mut answer) = connection.open_bi().await.map_err(lost)?;
    question.finish().ok();
    let text = answer.read_to_end(ANSWER_BYTES_MAX).await.map_err(|error| {
        connection.close_reason().map_or_else(|| DialError::Failed(error.to_string()), lost)
    })?;
    serde_json::from_slice(&text).map_err(|error| DialError::Failed(printable(error)))
}

/// What the addresses have answered, for people. Hosts that wait for one reason share a line.
pub fn describe_answers(answers: &PeerAnswers) -> Vec<String> {
    let mut lines = Vec::new();
    let mut waiting = BTreeMap::<_, Vec<_>>::new();
    for (address, answer) in answers {
        match answer {
            Ok(PeerAnswer::Member(member)) => {
                lines.push(format!("{address} belongs to cluster {}", member.cluster));
            }
            Ok(PeerAnswer::Waiting(peer)) => {
                waiting.entry(&peer.reason).or_default().push(address.as_str());
            }
            Err(error) => lines.push(describe_silence(address, error)),
        }
    }
    for (reason, addresses) in waiting {
        let verb = if addresses.len() == 1 { "waits" } else { "wait" };
        // `printable` would cut off the end of a long reason, which has the command to run.
        let reason = reason.replace(char::is_control, " ");
        lines.push(format!("{} {verb} ({reason})", addresses.join(", ")));
    }
    lines
}

/// Why an address has given no answer, in the terms of the peers and the secret.
pub fn describe_silence(address: &str, error: &DialError) -> String {
    match error {
        DialError::Certificate(why) if why.contains(OUTSIDE_DATES) => format!("{address}: {why}"),
        DialError::Certificate(why) => {
            format!("{address} has another secret, or refuses this certificate ({why})")
        }
        DialError::Closed { .. } => format!("no node runs at {address}"),
        DialError::Silent { .. } | DialError::Resolve { .. } => error.to_string(),
        _ => format!("{address}: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_reason_is_printed_once_and_whole() {
        let long = format!("{}: run `init`", "no cluster exists".repeat(100));
        let answers = [("h1:1", &*long), ("h2:1", "its\nvolume is missing"), ("h3:1", &*long)];
        let answers = answers.map(|(address, reason)| {
            let peer = serde_json::json!({
                "address": address,
                "nonce": 1,
                "terms": {"peers": "h1:1", "service": "", "policy": "", "restores": false},
                "reason": reason,
            });
            (address.to_owned(), Ok(PeerAnswer::Waiting(serde_json::from_value(peer).unwrap())))
        });
        assert_eq!(
            describe_answers(&answers.into()),
            ["h2:1 waits (its volume is missing)".to_owned(), format!("h1:1, h3:1 wait ({long})")]
        );
    }

    #[test]
    fn the_address_at_which_a_member_answers_replaces_older_ones() {
        let member = |cluster, node| {
            let nodes = (1..=3).map(|node| (NodeId(node), format!("old-{node}:1"))).collect();
            let service = String::new();
            FoundMember {
                cluster: ClusterId(cluster),
                node: NodeId(node),
                service,
                nodes,
                leader: None,
            }
        };
        let answers = [(7, 1), (7, 2), (8, 3)].map(|(cluster, node)| {
            (format!("new-{node}:1"), Ok(PeerAnswer::Member(member(cluster, node))))
        });
        let addresses = member(7, 1).addresses_in(&answers.into());
        assert!(addresses.values().eq(["new-1:1", "new-2:1", "old-3:1"]));
    }
}
