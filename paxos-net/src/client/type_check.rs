//! Keeps compact bytes from a node that would misread them.
//!
//! The compact encoding stores positions and no names. If a client has two variants in another
//! order, its withdrawal decodes as a deposit.

use std::any::TypeId;

use parking_lot::Mutex;
use paxos_core::internal::{Replica, ServiceTypes};
use paxos_core::{Encoding, StateMachine};

use crate::wire::protocol::{Call, ClientWelcome};

/// The types with which a client encodes its calls.
#[derive(Clone, Copy)]
pub(super) struct ClientTypes {
    service: TypeId,
    trace: fn() -> ServiceTypes,
}

/// What a node sends before its first response.
pub(super) struct Greeting {
    pub(super) welcome: ClientWelcome,
    /// `None` if the node has an earlier release.
    pub(super) types: Option<ServiceTypes>,
}

/// The types of one node, and how they fit those of the clients that share its connection.
pub(super) struct NodeTypes {
    /// `None` if the node has sent none.
    types: Option<ServiceTypes>,
    compared: Mutex<Vec<Conflicts>>,
}

struct Conflicts {
    service: TypeId,
    of_commands: Option<String>,
    of_queries: Option<String>,
}

impl ClientTypes {
    pub(super) fn of<S: StateMachine>() -> Self {
        ClientTypes { service: TypeId::of::<S>(), trace: Replica::<S>::types }
    }

    pub(super) fn are_of<S: StateMachine>(self) -> bool {
        self.service == TypeId::of::<S>()
    }
}

impl NodeTypes {
    pub(super) fn new(types: Option<ServiceTypes>) -> Self {
        NodeTypes { types, compared: Mutex::default() }
    }

    /// The change by which the node would misread this call, or the client its result.
    pub(super) fn conflict(&self, client: ClientTypes, call: &Call) -> Option<String> {
        let (bytes, is_command) = match call {
            Call::Operate(operation) => (operation.command()?, true),
            Call::Query { query, .. } => (query, false),
            _ => return None,
        };
        let node = self.types.as_ref().filter(|_| Encoding::of(bytes).is_compact())?;
        let mut compared = self.compared.lock();
        let known = compared.iter().position(|known| known.service == client.service);
        let index = known.unwrap_or_else(|| {
            let types = (client.trace)();
            compared.push(Conflicts {
                service: client.service,
                of_commands: node.conflict_with_commands_of(&types),
                of_queries: node.conflict_with_queries_of(&types),
            });
            compared.len() - 1
        });
        let conflicts = &compared[index];
        if is_command { conflicts.of_commands.clone() } else { conflicts.of_queries.clone() }
    }
}
