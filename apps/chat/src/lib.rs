//! A replicated chat log: rooms with numbered messages. Every reader receives each message once and
//! in the same order. The state machine uses no network, disk or clock.
//!
//! | to | use |
//! |---|---|
//! | run or wrap the service | [`ChatService`] |
//! | post, and manage rooms | [`calls`], [`Line`] and [`ChatError`] |
//! | read a room | [`calls::History`], [`Span`] and [`RoomPage`] |
//! | receive new messages | [`topic_filters`] and [`ChatEvent`] |
#![warn(clippy::print_stdout, clippy::print_stderr)]

#[doc(hidden)]
pub mod client;
mod legacy;
#[doc(hidden)]
pub mod machine;

pub use machine::message::{ChatMessage, Line};
pub use machine::room::{RoomPage, Span};
pub use machine::{
    Answer, ChatCommand, ChatError, ChatEvent, ChatService, MessageIds, Query, calls, topic_filters,
};
