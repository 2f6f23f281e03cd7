//! Items that only the crates of this workspace need. They can change in any release.

pub use crate::cli::app::{block_on, run_with};
pub use crate::cli::escape::{escape_text, is_unsafe};
pub use crate::cli::options::{one_of, parse_seconds, print_read, read_level, with_client};
pub use crate::cli::outage::{with_outage_reports, with_stuck_service};
pub use crate::cli::output::json;
pub use crate::cli::policy::PolicyOptions;
pub use crate::cli::signals::{Signals, is_ignored, stdin_closed, unless_stopped, while_read};
pub use crate::cli::stderr::{flush, warn_and_wait, write};
pub use crate::cli::timeline::{Timeline, grouped};
pub use crate::cli::timestamp::{rfc3339, time_of_day};
pub use crate::demo::{CATCH_UP_TIMEOUT, DemoCluster, DemoResult};
pub use crate::local_cluster::children::{Children, Layout};
pub use crate::local_cluster::controls::is_node_of_demo;
pub use crate::local_cluster::ports::free_addresses;
pub use crate::subcommands::backup::slot_file::decode_slot_frame;
pub use crate::subcommands::dash::is_interactive;
