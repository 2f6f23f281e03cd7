//! What programs, clients and data of earlier releases need. Today's service is in `machine.rs`.

pub(crate) mod member_lists;
pub(crate) mod migration;
mod names;
pub(crate) mod pages;
pub(crate) mod v1;

pub use names::*;
