//! The output of a request table.

use std::sync::Arc;

use paxos_core::{LocalMessage, NodeId, ReadLevel};
use paxos_net::internal::{
    Call, Caller, ClientRequest, ClientResponse, Forwarded, Relay, Unavailable,
};

use crate::actors::gateway::pending::{Pending, Source};
use crate::runtime::messages::{QueryGroup, WatchRequest};

/// Timeout of a request for a read index at the leader's gateway.
const INDEX_TIMEOUT_MS: u64 = 5_000;

/// What the actor has to do for the request table.
#[derive(Debug)]
pub enum GatewayAction {
    /// Send a message to the roles of this node.
    Send(LocalMessage),
    /// Send queries to the state machine.
    Query(QueryGroup),
    /// Send a watcher to the state machine.
    Watch(WatchRequest),
    /// Reject all waiting watchers, because this node reaches no leader.
    RejectWatchers(Unavailable),
    /// Relay requests or responses to the gateway of another node.
    Relay(NodeId, Relay),
    /// Send a response.
    Reply(Source, ClientResponse),
    /// Answer a request that concerns this node itself: the caller, the id of the request and the
    /// call.
    Serve(Arc<Caller>, u64, Call),
}

impl GatewayAction {
    /// Passes on a request that concerns this node itself. Gateways do not relay such requests, so
    /// one of a peer is dropped.
    pub(super) fn serve(pending: Pending) -> Option<Self> {
        let Pending { source: Source::Client(caller), id, deadline: until, .. } = pending else {
            return None;
        };
        Some(match pending.call {
            Call::Watch { topics, after, max } => {
                GatewayAction::Watch(WatchRequest { caller, id, topics, after, max, until })
            }
            call => GatewayAction::Serve(caller, id, call),
        })
    }

    /// Requests a read index from the roles of node `me`, or from the leader's gateway.
    pub(super) fn ask_index(me: NodeId, leader: NodeId, ticket: u64, level: ReadLevel) -> Self {
        if leader == me {
            return GatewayAction::Send(LocalMessage::Read { ticket, level });
        }
        let call = Call::ReadIndex { level };
        let request = ClientRequest { id: ticket, timeout_ms: INDEX_TIMEOUT_MS, call };
        let forwarded = Forwarded { identity: format!("peer/{}", me.0), connection: 0, request };
        GatewayAction::Relay(leader, Relay::Requests(vec![forwarded]))
    }
}
