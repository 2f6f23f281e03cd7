//! Shared test tools: clusters of real processes, and complete nodes in virtual time. The product
//! does not depend on this crate. `apps/leadership`, which compares election policies, does.

pub mod in_memory;
pub mod processes;
pub mod seeds;
pub mod virtual_time;
