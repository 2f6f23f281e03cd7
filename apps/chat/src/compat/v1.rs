//! Version 1 of the service. [`Command`] cannot grow, because programs match on all its variants.
//! So [`Chat`] remains that version, and runs its commands as those of [`ChatService`]. Both have
//! the same encoding, so its clients and nodes work in a cluster of any version.

use paxos_actors::service::migrated::StoredPart;
use paxos_core::service::state_machine::ServiceVisitor;
use paxos_core::{Access, AccessContext, Context, NodeId, StateMachine, Time};
use serde::{Deserialize, Serialize};

use crate::machine::{Answer, Chat, ChatCommand, ChatError, ChatService, MessageIds, Query};
use crate::message::Line;

/// A command that changes the rooms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Adds messages to a room: all of them, with consecutive ids, or none.
    Say {
        /// The name of the room.
        room: String,
        /// The messages, in order.
        lines: Vec<Line>,
    },
    /// Adds a message that a node has received over HTTP. If the caller has a certificate, the
    /// author has the name in the certificate.
    SayByHttp {
        /// The name of the room.
        room: String,
        /// The name that the person has chosen.
        name: String,
        /// The node.
        node: NodeId,
        /// The message.
        line: Line,
    },
}

impl StateMachine for Chat {
    const NAME: &'static str = ChatService::NAME;
    const STREAMS_SNAPSHOTS: bool = true;
    type Command = Command;
    type Reply = Result<MessageIds, ChatError>;
    type Query = Query;
    type Answer = Answer;

    fn apply(
        &mut self,
        context: &mut Context<'_>,
        command: Command,
    ) -> Result<MessageIds, ChatError> {
        let command = match command {
            Command::Say { room, lines } => ChatCommand::Say { room, lines },
            Command::SayByHttp { room, name, node, line } => {
                ChatCommand::SayByHttp { room, name, node, line }
            }
        };
        as_newest(self, |service| service.apply(context, command))
    }

    fn query(&self, query: Query) -> Answer {
        self.answer(None, query)
    }

    fn query_for(&self, caller: AccessContext<'_>, _: Time, query: Query) -> Answer {
        self.answer(Some(caller), query)
    }

    fn allows(&self, caller: AccessContext<'_>, access: Access<'_, Command, Query>) -> bool {
        match access {
            Access::Command(Command::Say { room, .. } | Command::SayByHttp { room, .. }) => {
                self.may_say(caller, room)
            }
            Access::Query(query) => self.rule(caller, Access::Query(query)),
            Access::Watch(topics) => self.rule(caller, Access::Watch(topics)),
            _ => false,
        }
    }

    fn migrate(part: StoredPart, bytes: &[u8]) -> Option<Vec<u8>> {
        ChatService::migrate(part, bytes)
    }

    fn with_newest<V: ServiceVisitor>(visitor: V) -> V::Output {
        visitor.visit::<ChatService>()
    }
}

fn as_newest<T>(state: &mut Chat, call: impl FnOnce(&mut ChatService) -> T) -> T {
    let mut service = ChatService(std::mem::take(state));
    let result = call(&mut service);
    *state = service.0;
    result
}
