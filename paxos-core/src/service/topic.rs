//! Topics with typed events.

use std::fmt;
use std::marker::PhantomData;

use serde::Serialize;

use crate::service::context::Context;
use crate::service::events::TopicFilter;

/// All topics that begin with one prefix, and the type `E` of their events. The rest of a topic is
/// its *key*, such as the name of an account.
///
/// An actor declares it as a constant with `#[topic]`. Callers receive its events with
/// `ClientOf::subscribe`, or over HTTP at `/v1/events?topic=received/ada`.
///
/// ```
/// use paxos_core::{Context, Topic, actor, data};
///
/// #[data]
/// #[derive(Default)]
/// struct Bell;
///
/// #[actor(name = "bell")]
/// impl Bell {
///     /// How often each doorbell has rung.
///     #[topic]
///     const RUNG: Topic<u32> = Topic::new("rung/");
///
///     #[command]
///     fn ring(&mut self, context: &mut Context, door: String, times: u32) {
///         Self::RUNG.publish(context, &door, &times);
///     }
/// }
/// # fn main() {}
/// ```
pub struct Topic<E> {
    prefix: &'static str,
    event: PhantomData<fn() -> E>,
}

impl<E> Topic<E> {
    /// The topics that begin with this prefix. If two prefixes of an actor match a topic, the
    /// longer one has its type and its access rule.
    pub const fn new(prefix: &'static str) -> Self {
        Topic { prefix, event: PhantomData }
    }

    /// The beginning of each topic.
    pub const fn prefix(&self) -> &'static str {
        self.prefix
    }

    /// The filter for the topic with this key.
    pub fn filter(&self, key: &str) -> TopicFilter {
        TopicFilter::Exact(self.with_key(key))
    }

    /// The filter for all keys with this prefix. An empty prefix selects every key.
    pub fn prefix_filter(&self, key_prefix: &str) -> TopicFilter {
        TopicFilter::Prefix(self.with_key(key_prefix))
    }

    /// Publishes an event to the watchers of a key. If the command returns `Err`, they get none.
    pub fn publish(&self, context: &mut Context<'_>, key: &str, event: &E)
    where
        E: Serialize,
    {
        context.publish_to(self.with_key(key), event);
    }

    fn with_key(&self, key: &str) -> String {
        let mut topic = String::with_capacity(self.prefix.len() + key.len());
        topic.push_str(self.prefix);
        topic.push_str(key);
        topic
    }
}

impl<E> Clone for Topic<E> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<E> Copy for Topic<E> {}

impl<E> fmt::Debug for Topic<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Topic").field(&self.prefix).finish()
    }
}
