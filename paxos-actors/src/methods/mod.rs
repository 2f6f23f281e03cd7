//! What a node knows about the methods of its service, apart from their results.

pub(crate) mod meter;
pub(crate) mod names;
