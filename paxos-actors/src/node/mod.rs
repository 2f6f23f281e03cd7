//! What a program calls: [`bootstrap`] creates the files of a cluster, `Node` runs a node, and
//! [`NodeHandle`] controls one that runs in the background.

mod address_wait;
mod address_watch;
pub(crate) mod admin;
pub mod bootstrap;
pub(crate) mod builder;
pub(crate) mod config;
pub(crate) mod delivery;
mod disk_watch;
mod external_detector;
pub(crate) mod formation;
pub(crate) mod handle;
mod lost_directory;
mod member;
pub(crate) mod node_of;
mod ordered_watch;
pub(crate) mod plan;
pub(crate) mod proxy;
mod rejoin;
mod renewal;
pub(crate) mod replay;
pub(crate) mod restarts;
mod running;
mod start_watch;
pub(crate) mod started;
pub(crate) mod stopped;
mod subscriptions;
mod supervisor;
pub(crate) mod surroundings;
mod thread_reserve;
pub(crate) mod transfer;
mod wait_reporter;

#[doc(no_inline)]
pub use paxos_net::{HealthFinding, Severity, Symptom};

pub use self::admin::{AdminError, ClusterAdmin, MemberChange};
pub use self::external_detector::{ExternalDetector, NotExternal};
pub use self::formation::FoundingError;
#[doc(hidden)]
pub use self::handle::NodeHandle;
pub use self::subscriptions::Published;
pub use crate::legacy::{Migration, MigrationError, MigrationReport};
pub use crate::runtime::failure::Failure;
