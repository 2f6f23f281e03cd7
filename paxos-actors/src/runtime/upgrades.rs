//! Connects the [`Upgrader`] of a node to its links, its replica and its data directory.

use actix::{Message, Recipient};
use parking_lot::Mutex;
use paxos_core::{
    ExtendedMessage, FrameworkVersion, LeaderChange, LocalMessage, NodeId, Time, Upgrader,
};
use paxos_net::protocol::{Hello, PeerRefusal};
use paxos_net::{NodeDetails, Versions};

use crate::runtime::peers::Peers;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::upgrades";

/// To the log: mark the data directory with the format of this version.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct RaiseFormat(pub FrameworkVersion);

/// The framework version of a node, shared by its actors.
pub struct Upgrades {
    upgrader: Mutex<Upgrader>,
    /// The version that the data directory names.
    stored: Mutex<FrameworkVersion>,
    log: Recipient<RaiseFormat>,
}

impl Upgrades {
    /// Wraps an upgrader that was just created from the data directory.
    pub fn new(upgrader: Upgrader, log: Recipient<RaiseFormat>) -> Self {
        Upgrades { stored: Mutex::new(upgrader.required()), upgrader: Mutex::new(upgrader), log }
    }

    /// Asks the peers for their versions if that is due.
    pub fn ask(&self, now: Time, peers: &Peers) {
        if let Some(question) = self.update(|upgrader| upgrader.ask(now, &peers.known())) {
            for peer in peers.links.peers() {
                peers.links.send_extended(peer, &question);
            }
        }
    }

    /// See [`Upgrader::required`].
    pub fn required(&self) -> FrameworkVersion {
        self.upgrader.lock().required()
    }

    /// See [`Upgrader::propose`].
    pub fn propose(&self, now: Time, peers: &Peers) -> Option<LocalMessage> {
        self.update(|upgrader| upgrader.propose(now, &peers.known()))
    }

    /// Handles and answers a message of a peer.
    pub fn on_message(&self, from: NodeId, message: &ExtendedMessage, peers: &Peers) {
        if let Some(answer) = self.update(|upgrader| upgrader.on_message(from, message)) {
            peers.links.send_extended(from, &answer);
        }
    }

    /// See [`Upgrader::on_leader_change`].
    pub fn on_leader_change(&self, change: &LeaderChange) {
        self.update(|upgrader| upgrader.on_leader_change(change));
    }

    /// See [`Upgrader::on_applied`].
    pub fn on_applied(&self, version: FrameworkVersion) {
        self.update(|upgrader| upgrader.on_applied(version));
    }

    /// The data directory names this version now.
    pub fn on_stored(&self, version: FrameworkVersion) {
        *self.stored.lock() = version;
    }

    /// Checks that the program of a peer supports the version of the cluster.
    ///
    /// # Errors
    /// [`PeerRefusal::Version`].
    pub fn check_peer(&self, hello: &Hello) -> Result<(), PeerRefusal> {
        let ours = self.upgrader.lock().required().protocol();
        if hello.version < ours {
            return Err(PeerRefusal::Version { ours, theirs: hello.version });
        }
        Ok(())
    }

    /// The versions of this node, and the peers that refuse it.
    pub fn details(&self, peers: &Peers) -> NodeDetails {
        let mut details = NodeDetails::new(Versions::of_this_program(peers.service_version()));
        details.versions.data_format = self.stored.lock().data_format();
        details.versions.cluster_framework = self.upgrader.lock().required();
        details.holds_upgrade = self.upgrader.lock().holds();
        details.refused_by = peers.links.refusals();
        details
    }

    /// Calls the upgrader, and has the log store a higher required version.
    fn update<T>(&self, call: impl FnOnce(&mut Upgrader) -> T) -> T {
        let mut upgrader = self.upgrader.lock();
        let before = upgrader.required();
        let result = call(&mut upgrader);
        let version = upgrader.required();
        if version > before {
            let protocol = version.protocol();
            tracing::info!(
                target: LOG_TARGET,
                protocol, "the cluster has switched, and refuses earlier releases"
            );
            self.log.do_send(RaiseFormat(version));
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use paxos_core::{ClusterId, Synced};

    use super::*;
    use crate::actors::log::tests::router;

    #[actix_rt::test]
    async fn an_old_peer_is_refused_only_after_the_switch() {
        let hello = Hello {
            cluster: ClusterId(1),
            genesis: 1,
            service_version: 1,
            node: NodeId(2),
            incarnation: 1,
            nonce: 1,
            synced: Synced::default(),
            version: 13,
        };
        let upgrades = &router().upgrades;
        assert_eq!(upgrades.check_peer(&hello), Ok(()));
        upgrades.on_applied(FrameworkVersion::V2);
        assert_eq!(upgrades.check_peer(&hello), Err(PeerRefusal::Version { ours: 14, theirs: 13 }));
    }
}
