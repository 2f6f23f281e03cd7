//! The status of a cluster. `gather` asks all nodes once, and `observer` again and again. `health`
//! derives the findings from their answers, and completes the document in `cluster_status`.

pub(crate) mod cluster_status;
pub(crate) mod failover;
mod gather;
pub(crate) mod health;
pub(crate) mod observer;
