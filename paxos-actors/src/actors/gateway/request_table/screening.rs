//! The requests that are answered when they arrive, and so never wait.

use paxos_core::service::batch::COMMAND_MAX;
use paxos_net::internal::{Call, Response};
use paxos_net::protocol::Refused;

use super::condition::GatewayCondition;
use super::leader_view::LeaderView;
use crate::actors::gateway::pending::Pending;

/// The response to a new request, if it is a ping or this node cannot serve it.
pub(super) fn immediate_response(
    pending: &Pending,
    condition: &GatewayCondition,
    leader: &LeaderView,
) -> Option<Response> {
    let call = &pending.call;
    let why = if call.payload_size() > COMMAND_MAX {
        Refused::TooLarge { size: call.payload_size() as u64, limit: COMMAND_MAX as u64 }
    } else if matches!(call, Call::Ping) {
        return Some(Response::Pong);
    } else if call.bypasses_gateway() {
        // Only a peer can pass such a call to the gateway, and a correct one never does.
        Refused::Unsupported
    } else if call.needs_admin() && !pending.is_from_admin() && pending.rejoining_node().is_none() {
        Refused::NotAllowed { identity: pending.identity.to_string() }
    } else if let Some(replicas) = &condition.remote_replicas
        && call.needs_state_here()
    {
        Refused::NoState { ask: replicas.clone() }
    } else if is_unavailable(call, condition, leader) {
        Refused::Unavailable(condition.reach)
    } else {
        return None;
    };
    Some(Response::Refused(why))
}

fn is_unavailable(call: &Call, condition: &GatewayCondition, leader: &LeaderView) -> bool {
    match call {
        call if (condition.is_forming || condition.differs) && call.uses_service() => true,
        Call::Watch { .. } => condition.has_forked || leader.rejects_watchers(),
        call => condition.has_forked && !call.is_for_called_node(),
    }
}
