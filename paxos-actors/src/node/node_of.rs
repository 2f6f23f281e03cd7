//! A handle that knows the types of its service.

use std::fmt;
use std::ops::Deref;
use std::time::Duration;

use actix::{Actor, Addr};
use paxos_core::{Outbox, StateMachine};
use paxos_net::{ClientError, ClientOf};
use serde::de::DeserializeOwned;

use super::delivery::{DeliveryResult, deliver};
use super::handle::{NodeHandle, during_each_leadership};
use super::proxy::ActorProxy;

/// A handle to a node of the service `S` that runs in the background: see
/// [`NodeBuilder::spawn_typed`](crate::NodeBuilder::spawn_typed). It also has the methods of
/// [`NodeHandle`], and counts as one of its clones.
#[must_use = "the node stops when its last handle is dropped"]
pub struct NodeOf<S: StateMachine> {
    handle: NodeHandle,
    client: ClientOf<S>,
}

impl NodeHandle {
    /// This handle with the types of its service.
    ///
    /// # Errors
    /// [`ClientError::OtherService`].
    pub fn typed<S: StateMachine>(&self) -> Result<NodeOf<S>, ClientError> {
        Ok(NodeOf { handle: self.clone(), client: self.client().typed()? })
    }
}

impl<S: StateMachine> NodeOf<S> {
    /// The client of this node: see [`NodeHandle::client`].
    pub fn client(&self) -> ClientOf<S> {
        self.client.clone()
    }

    /// Starts an [`ActorProxy`] with the client of this node. Its address takes the messages of the
    /// actor, and yields a `Recipient` for each of them.
    ///
    /// # Panics
    /// Outside of an actix `System`.
    pub fn addr(&self) -> Addr<ActorProxy<S>> {
        ActorProxy::new(self.client()).start()
    }

    /// See [`NodeHandle::with_timeout`]. The tasks of [`lead`](Self::lead) get that client too.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        NodeOf {
            handle: self.handle.with_timeout(timeout),
            client: self.client.with_timeout(timeout),
        }
    }

    /// Runs a clone of `task` each time that this node becomes the leader, and cancels it when that
    /// leadership ends. It gets the client of the node and the
    /// fencing number. An async closure can borrow any value, and own those that are `Clone`.
    ///
    /// Await or spawn the result. It completes when the node has stopped.
    ///
    /// **The tasks of two nodes can overlap**: see [`NodeHandle::while_leader`].
    pub fn lead<T, F>(&self, task: T) -> impl Future<Output = ()> + use<S, T, F>
    where
        // With `AsyncFn`, rustc cannot prove that a function which awaits the result is `Send`.
        T: FnOnce(ClientOf<S>, u64) -> F + Clone,
        F: Future<Output = ()>,
    {
        let client = self.client();
        during_each_leadership(self.leadership(), move |fence| task.clone()(client.clone(), fence))
    }

    /// Passes the effects of an outbox to `handler` while this node leads. Call it on every node,
    /// and await or spawn the result. It completes when the node has stopped.
    ///
    /// The handler also gets the id of the effect. **An effect can arrive more than once**, so the
    /// receiver should ignore an id that it knows. The order is not promised.
    ///
    /// After an error, a panic or the [timeout](Outbox::with_timeout), the effect is repeated with
    /// a pause that doubles from 1 s to 10 minutes. It becomes *dead* if the error is
    /// [`Undeliverable`](crate::Undeliverable), or if it still fails after 24 hours. It then stays
    /// until an operator retries or discards it. No effect waits for another one that has failed.
    ///
    /// The attempts share one task, so the handler must not block.
    ///
    /// # Panics
    /// If the result of an earlier call for this outbox still exists. To replace a handler, abort
    /// its task, and await that task.
    #[track_caller]
    pub fn deliver<E, H, F>(
        &self,
        outbox: Outbox<E>,
        handler: H,
    ) -> impl Future<Output = ()> + use<S, E, H, F>
    where
        E: DeserializeOwned,
        H: FnOnce(E, u64) -> F + Clone,
        F: Future<Output = DeliveryResult>,
    {
        let client = self.handle.client();
        let end = self.handle.outbox_end();
        let claim = self.handle.outbox_handlers().claim(outbox.name());
        let deliveries = during_each_leadership(self.leadership(), move |fence| {
            deliver(outbox, handler.clone(), client.clone(), end.clone(), fence)
        });
        async move {
            deliveries.await;
            drop(claim);
        }
    }
}

impl<S: StateMachine> Deref for NodeOf<S> {
    type Target = NodeHandle;

    fn deref(&self) -> &NodeHandle {
        &self.handle
    }
}

impl<S: StateMachine> Clone for NodeOf<S> {
    fn clone(&self) -> Self {
        NodeOf { handle: self.handle.clone(), client: self.client() }
    }
}

impl<S: StateMachine> fmt::Debug for NodeOf<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.handle.fmt(f)
    }
}
