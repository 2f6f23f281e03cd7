//! A replicated actor as an actor of actix.

use actix::{Actor, AtomicResponse, Context, Handler, Message, WrapFuture};
use paxos_core::{ActorMessage, StateMachine};
use paxos_net::{ClientError, ClientOf};

/// An actor of actix that forwards the messages of the actor `S` to its cluster. So your own actors
/// can hold an `Addr` or a `Recipient` of a replicated one. [`NodeOf::addr`](crate::NodeOf::addr)
/// starts it for an embedded node.
///
/// Like any actor, it handles its messages in order, so each waits for the result of the one
/// before. For concurrent calls, start several or use the client. Its mailbox is not durable: only
/// a result shows that a command has run.
#[derive(Debug)]
pub struct ActorProxy<S: StateMachine>(ClientOf<S>);

impl<S: StateMachine> ActorProxy<S> {
    /// An actor that calls through this client, once you have started it.
    pub fn new(client: ClientOf<S>) -> Self {
        ActorProxy(client)
    }
}

impl<S: StateMachine> Actor for ActorProxy<S> {
    type Context = Context<Self>;
}

impl<S: StateMachine, M> Handler<M> for ActorProxy<S>
where
    M: ActorMessage<S> + Message<Result = Result<M::Output, ClientError>> + 'static,
{
    type Result = AtomicResponse<Self, Result<M::Output, ClientError>>;

    fn handle(&mut self, message: M, _: &mut Context<Self>) -> Self::Result {
        let client = self.0.clone();
        AtomicResponse::new(Box::pin(async move { client.send(message).await }.into_actor(self)))
    }
}
