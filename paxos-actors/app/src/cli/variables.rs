//! The variables that stand in for options of several commands.
//!
//! Clap reads none of them. It would keep a line end in a path, and its errors would name an option
//! that nobody has typed. Help texts name the variables instead.

use std::num::NonZeroU64;
use std::path::PathBuf;

use paxos_actors::internal::DATA;
use paxos_net::{VariableError, Variables};

/// The path in a variable.
pub(crate) fn path(name: &str) -> Option<PathBuf> {
    Variables::ENVIRONMENT.text(name).map(PathBuf::from)
}

/// The default of `--node`.
pub(crate) fn node() -> Result<Option<u64>, VariableError> {
    let number = Variables::ENVIRONMENT.parse::<NonZeroU64>("PAXOS_NODE");
    let invalid = |_| VariableError::new("PAXOS_NODE", "write the number of the node, such as 1");
    Ok(number.map_err(invalid)?.map(NonZeroU64::get))
}

/// The default of `--data-dir`. `PAXOS_DIR` counts with a cluster file too, because units and
/// images keep the data of both kinds of cluster in one place.
pub(crate) fn data_dir() -> Option<PathBuf> {
    path("PAXOS_DATA_DIR").or_else(|| Some(path("PAXOS_DIR")?.join(DATA)))
}
