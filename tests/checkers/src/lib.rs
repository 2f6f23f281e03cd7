//! The checkers that the simulator, the model check and the runs in virtual time share. They know
//! no example service, so the laboratory can use them too.

pub mod agreement;
pub mod counter_history;
pub mod draws;
pub mod durability;
pub mod leadership;
pub mod leases;
pub mod memberships;
pub mod promises;
pub mod recovery;
pub mod role_state;
pub mod snapshots;
pub mod stale_reads;
// A link to the file in `paxos-core`, so that the package contains it.
pub mod sum;
pub mod window;
