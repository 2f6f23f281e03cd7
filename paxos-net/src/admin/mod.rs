//! The calls of operators. Most are methods of [`Client`](crate::Client).
//!
//! Outside the module of the client, they cannot see its fields. They reach the cluster only
//! through its functions for asking, such as `ask` and `dial` in `client/calls.rs`.

pub(crate) mod backup;
mod changes;
pub(crate) mod drops;
pub(crate) mod founding;
pub(crate) mod pending;
pub(crate) mod rejoin;
pub(crate) mod replicas;
pub(crate) mod settings;
