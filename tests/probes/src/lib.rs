//! What the simulator and the model check both use to look at the roles.

pub mod durability;
pub mod promises;
pub mod role_state;
