//! A replicated lock service: exclusive and shared locks with a fair queue and fencing tokens. A
//! session holds locks as long as its client renews it. The service stores no user data: the
//! protected resource is elsewhere, and must reject tokens of earlier holders.
//!
//! | to | use |
//! |---|---|
//! | take a lock | [`LockClient`], [`AcquireOptions`] and [`AcquireError`] |
//! | fence your writes, and learn when the lock is lost | [`Guard`], [`Token`] and [`Loss`] |
//! | run or wrap the service | [`LockServiceV2`] |
//! | call it without the client library | [`LockCommand`], [`Query`] and [`LockEvent`] |
#![warn(clippy::print_stdout, clippy::print_stderr)]

#[doc(hidden)]
pub mod client;
mod legacy;
#[doc(hidden)]
pub mod machine;

pub use client::{AcquireError, AcquireOptions, Guard, LockClient, Loss, Wait};
pub use machine::client_info::ClientInfo;
pub use machine::error::LockServiceError;
pub use machine::event::LockEvent;
pub use machine::locks::{IfHeld, LockMode, LockState};
pub use machine::session_times::{LockSession, SessionTimes, Token};
pub use machine::starts::Period;
pub use machine::{Answer, Done, LockCommand, LockServiceV2, LockView, Query};
