//! Services with their state in a database.
//!
//! [`OnDisk`] makes a [`StateMachine`](paxos_core::StateMachine) of a [`DiskStateMachine`]. The
//! snapshot of its replica has only the state of the framework: the position, sessions, keys, time
//! and memberships. That is the *head*. A commit stores the head in the database, and an export is
//! the head followed by the data.

mod applied_position;
pub(crate) mod error;
pub(crate) mod handle;
pub(crate) mod hook_failures;
pub(crate) mod journal;
pub(crate) mod on_disk;
pub(crate) mod progress;
pub(crate) mod reader;
pub(crate) mod refusal;
pub(crate) mod rollback;
pub(crate) mod scratch;
pub(crate) mod state_machine;

pub(crate) use self::applied_position::{applied_position_beside, applied_position_of, head_of};
pub(crate) use self::error::is_of_disk;
pub use self::error::{DatabaseDamage, DatabaseError};
pub(crate) use self::handle::Database;
pub(crate) use self::handle::{AnyDatabase, AnyReader, Opened, Opener, View};
pub(crate) use self::on_disk::OnDisk;
pub(crate) use self::reader::DeniedQuery;
pub use self::reader::{DatabaseReader, QueryContext, QueryLimits};
pub(crate) use self::refusal::ServiceRefusal;
pub(crate) use self::state_machine::DiskStateMachine;
pub use self::state_machine::SyncCallback;
