//! Shared test tools, such as clusters of real processes. No product depends on this crate.

pub mod processes;
#[path = "../../paxos-core/tests/support/repetitions.rs"]
mod repetitions;
pub mod searched_history;
pub mod seeds;

/// The allocator of the apps, so that measurements apply to them.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

pub use repetitions::{repetitions, short_or_full};

/// Whether the tests may use `/proc`, `LD_PRELOAD` and the tools of Linux.
pub const USES_LINUX: bool = cfg!(all(target_os = "linux", not(feature = "portable")));

/// The earlier path of that crate.
pub use paxos_virtual as virtual_time;
