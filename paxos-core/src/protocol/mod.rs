//! What the roles exchange: values, messages, log records, and the inputs and effects of a role.

pub mod effect;
pub mod local;
pub mod message;
pub mod record;
pub(crate) mod round_id;
pub mod routing;
mod trace;
pub mod value;

pub use round_id::RoundId;
