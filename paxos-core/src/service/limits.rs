//! The limits on what a service delivers. They hold for every kind of caller, at every node.

use crate::encoding::marks;
use crate::service::events::Event;

/// The maximum size of an encoded reply, an answer, or an event with its topic, in bytes.
///
/// Invariant: it changes only with the version of the framework, because it decides which replies
/// the replicas store.
pub const RESULT_MAX: usize = 32 << 20;

/// The maximum size of a topic in bytes.
pub const TOPIC_MAX: usize = 512 << 10;

const EXCEEDS: &str = "bytes exceeds the limit of";

/// The [`marks::failure`] that replaces a reply of `size` bytes.
pub fn oversized_reply(size: usize, limit: usize) -> Vec<u8> {
    marks::failure(excess("reply", size, limit))
}

/// Checks that an event with its topic has at most `limit` bytes.
///
/// # Errors
/// The reason that its watchers receive instead.
pub fn check_event_size(event: &Event, limit: usize) -> Result<(), String> {
    match (event.topic.len(), event.topic.len() + event.bytes.len()) {
        (topic, _) if topic > TOPIC_MAX => Err(excess("topic", topic, TOPIC_MAX)),
        (_, size) if size > limit => Err(excess("size", size, limit)),
        _ => Ok(()),
    }
}

fn excess(what: &str, size: usize, limit: usize) -> String {
    format!("its {what} of {size} {EXCEEDS} {limit} bytes")
}
