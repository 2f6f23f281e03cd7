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
#[doc(hidden)]
pub mod client_info;
#[doc(hidden)]
pub mod error;
#[doc(hidden)]
pub mod event;
mod expiry;
mod ids;
mod last_start;
mod legacy;
mod limits;
#[doc(hidden)]
pub mod locks;
#[doc(hidden)]
pub mod machine;
mod restore_wait;
#[doc(hidden)]
pub mod session_times;
#[doc(hidden)]
pub mod sessions;
#[doc(hidden)]
pub mod starts;
#[cfg(test)]
mod tests;

pub use client::{AcquireError, AcquireOptions, Guard, LockClient, Loss, Wait};
pub use client_info::ClientInfo;
pub use error::LockServiceError;
pub use event::LockEvent;
pub use locks::{IfHeld, LockMode, LockState};
pub use machine::{Answer, Done, LockCommand, LockServiceV2, LockView, Query};
pub use session_times::{LockSession, SessionTimes, Token};
pub use starts::Period;
