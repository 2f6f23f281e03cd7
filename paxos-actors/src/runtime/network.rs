//! What the actors of a node know about its network and the lease, and how it reaches the roles.

use std::sync::Arc;
use std::time::Duration;

use actix::{Message, Recipient};
use parking_lot::Mutex;
use paxos_core::{
    ExtendedEntry, ExtendedInput, LeaseSetting, LinkMeasurement, LocalMessage, Proposal,
};
use paxos_net::NetworkDetails;

/// To a role.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ExtendedRoleInput(pub(crate) Arc<ExtendedInput>);

/// To the log: see [`ExtendedEffect::StoreLease`](paxos_core::ExtendedEffect::StoreLease).
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct StoreLease(pub(crate) Duration);

/// The newest measurements, and the lease of the replica.
pub(crate) struct NetworkState {
    pub(crate) details: Mutex<NetworkDetails>,
    /// `None` on a witness.
    pub(crate) lease: Mutex<Option<LeaseSetting>>,
    pub(crate) log: Recipient<StoreLease>,
    roles: Vec<Recipient<ExtendedRoleInput>>,
}

impl NetworkState {
    pub(crate) fn new(
        details: NetworkDetails,
        roles: Vec<Recipient<ExtendedRoleInput>>,
        log: Recipient<StoreLease>,
    ) -> Self {
        NetworkState { details: Mutex::new(details), lease: Mutex::default(), log, roles }
    }

    /// Sends an input to every role.
    pub(crate) fn tell_roles(&self, input: ExtendedInput) {
        let input = Arc::new(input);
        self.roles.iter().for_each(|role| role.do_send(ExtendedRoleInput(input.clone())));
    }

    /// The same for a periodic input. A role with a full mailbox gets the next one.
    pub(crate) fn offer_to_roles(&self, input: ExtendedInput) {
        let input = Arc::new(input);
        for role in &self.roles {
            role.try_send(ExtendedRoleInput(input.clone())).ok();
        }
    }

    /// The link with the longest timeout.
    pub(crate) fn slowest_link(&self) -> LinkMeasurement {
        let measured = &self.details.lock().links;
        measured.slowest(measured.links().keys().copied())
    }
}

/// The message that makes the proposer of this node propose the change of a setting.
pub(crate) fn setting_proposal(entry: &ExtendedEntry) -> LocalMessage {
    let proposal = Proposal::Commands(entry.encode());
    // No gateway waits for the result, and no ticket of a gateway is 0.
    LocalMessage::Propose { ticket: 0, proposal }
}
