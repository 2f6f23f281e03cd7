//! Sends changes of leadership and the events of a service to the actors of an application.

use actix::{Message, Recipient};
use paxos_core::{Position, TopicFilter};
use paxos_net::{ClientError, Watched};
use serde::de::DeserializeOwned;
use tokio::task::JoinHandle;

use super::handle::NodeHandle;
use crate::runtime::leadership::Leadership;

/// The message of [`NodeHandle::subscribe_events`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Published<E> {
    /// An event, [`Watched::Lagged`], or an error. The subscription continues after an event that
    /// cannot be decoded, and ends after any other error.
    pub watched: Result<Watched<E>, ClientError>,
}

impl<E> Message for Published<E> {
    type Result = ();
}

/// Each subscription is a task on the tokio runtime of the caller. It sends a message when the
/// actor has handled the one before, and ends when the node or the actor has stopped.
impl NodeHandle {
    /// Sends the current [`Leadership`] to an actor, and then its changes. A slow actor receives
    /// only the newest one.
    pub fn subscribe_leadership(&self, actor: Recipient<Leadership>) -> JoinHandle<()> {
        let mut leadership = self.leadership();
        leadership.mark_changed();
        tokio::spawn(async move {
            while leadership.changed().await.is_ok() {
                let current = *leadership.borrow_and_update();
                if actor.send(current).await.is_err() {
                    return;
                }
            }
        })
    }

    /// Sends the events of these topics after a position to an actor, once and in order: see
    /// [`Client::watch`](crate::Client::watch).
    pub fn subscribe_events<E: DeserializeOwned + Send + 'static>(
        &self,
        topics: Vec<TopicFilter>,
        after: Position,
        actor: Recipient<Published<E>>,
    ) -> JoinHandle<()> {
        let mut watcher = self.client().watch(topics, after);
        let mut leadership = self.leadership();
        let forward = async move {
            while actor.connected() {
                let watched = watcher.next_as().await;
                let is_last = match &watched {
                    Ok(Watched::Idle { .. }) => continue,
                    Err(ClientError::Closed) => return,
                    Ok(_) | Err(ClientError::Undecodable(_) | ClientError::ServiceFault(_)) => {
                        false
                    }
                    Err(_) => true,
                };
                if actor.send(Published { watched }).await.is_err() || is_last {
                    return;
                }
            }
        };
        tokio::spawn(async move {
            let stopped = async { while leadership.changed().await.is_ok() {} };
            tokio::select! {
                biased;
                () = stopped => {}
                () = forward => {}
            }
        })
    }
}
