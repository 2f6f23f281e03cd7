//! Items that only the crates of this workspace need. They can change in any release.

pub use crate::node::rejoin::Rejoin;
