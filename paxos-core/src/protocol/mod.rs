//! What the roles exchange: values, messages, log records, and the inputs and effects of a role.

pub mod announcement;
pub(crate) mod comparison;
pub mod digests;
pub mod drops;
pub mod effect;
pub mod entry;
pub mod fork;
pub mod key_limits;
pub mod lineage;
pub mod link_survey;
pub mod local;
pub(crate) mod log_fetch;
pub(crate) mod log_page;
pub(crate) mod logged_slots;
pub mod message;
pub mod record;
pub(crate) mod results;
pub(crate) mod round_id;
pub mod routing;
mod trace;
pub mod upkeep_message;
pub mod value;
pub(crate) mod vote_fetch;
