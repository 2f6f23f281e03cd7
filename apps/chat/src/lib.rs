//! A replicated chat log: rooms with numbered messages. Every reader receives each message once and
//! in the same order. The state machine uses no network, disk or clock.
//!
//! | to | use |
//! |---|---|
//! | run or wrap the service | [`ChatService`] |
//! | post, and manage rooms | [`ChatCommand`], [`Line`] and [`ChatError`] |
//! | read a room | [`Query`], [`Span`], [`Answer`] and [`RoomPage`] |
//! | receive new messages | [`topic_filters`] and [`ChatEvent`] |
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
