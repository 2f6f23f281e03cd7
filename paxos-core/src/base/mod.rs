//! Ids, time, random numbers, payloads and the version of the framework.

pub mod duration;
pub mod ids;
pub(crate) mod life;
pub mod payload;
pub mod random;
mod rules;
pub(crate) mod seed;
pub(crate) mod text;
pub(crate) mod version;
