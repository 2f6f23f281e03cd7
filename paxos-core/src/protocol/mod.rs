//! What the roles exchange: values, messages, log records, and the inputs and effects of a role.

pub mod effect;
pub mod local;
pub(crate) mod log_fetch;
pub(crate) mod log_page;
pub(crate) mod logged_slots;
pub mod message;
pub mod record;
pub(crate) mod round_id;
pub mod routing;
mod trace;
pub mod value;
pub(crate) mod vote_fetch;

pub use log_fetch::LogFetch;
pub use round_id::RoundId;
