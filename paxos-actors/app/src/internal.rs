//! Items that only the crates of this workspace need. They can change in any release.

pub use crate::cli::app::{poll, run_with};
pub use crate::cli::escape::escape_text;
pub use crate::cli::options::with_client;
pub use crate::cli::output::{grouped, json, write_line};
pub use crate::cli::policy::PolicyOptions;
pub use crate::cli::read_option::{one_of, read_level};
pub use crate::cli::signals::{stdin_closed, unless_stopped};
pub use crate::cli::stderr::write;
pub use crate::local_cluster::action::{ActionKind, BrokenNodes, DemoAction};
pub use crate::local_cluster::children::{Children, Layout};
pub use crate::local_cluster::controls::{DemoReport, REQUEST, is_node_of_demo};
pub use crate::local_cluster::ports::free_addresses;
pub use crate::subcommands::backup::slot_file::decode_slot_frame;
pub use crate::subcommands::dash::{Dashboard, is_interactive};
pub use crate::subcommands::status::table;
