//! A replicated chat log: rooms with numbered messages. Every reader receives each message once and
//! in the same order. The state machine uses no network, disk or clock.
//!
//! | module | contents |
//! |---|---|
//! | [`machine`] | the state machine: commands, queries and replies |
//! | [`room`], [`message`], [`members`] | the parts of its state |
//! | [`client`] | typed client functions for commands and queries |
//! | [`cursor`] | the position of a follower in a room |
//! | [`follower`] | follows a room on a cluster and continues at another node if one fails |
//! | [`comparison`] | compares a room on several nodes |
//! | [`load`] | writers and followers for the demo, and the check of its results |
#![warn(clippy::print_stdout, clippy::print_stderr)]

#[doc(hidden)]
pub mod client;
#[doc(hidden)]
pub mod comparison;
#[doc(hidden)]
pub mod cursor;
#[doc(hidden)]
pub mod follower;
mod legacy;
mod limits;
#[doc(hidden)]
pub mod load;
#[doc(hidden)]
pub mod machine;
mod member_lists;
#[doc(hidden)]
pub mod members;
#[doc(hidden)]
pub mod message;
mod node_ring;
#[doc(hidden)]
pub mod room;

pub use machine::{
    Answer, ChatCommand, ChatError, ChatEvent, ChatService, MessageIds, Query, topic_filters,
};
pub use message::{ChatMessage, Line};
pub use room::{RoomPage, Span};
