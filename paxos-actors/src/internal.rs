//! Items that only the crates of this workspace need. They can change in any release.

pub use crate::actors::log::queued_size;
pub use crate::applier::failed_hook::HookOptions;
pub use crate::applier::held::HeldEffects;
pub use crate::applier::host::{ApplyHost, ApplyOutput, ApplyTimer};
pub use crate::applier::start::OpenedGate;
pub use crate::applier::store::StateStore;
pub use crate::applier::{Applier, ApplierParts, ApplyStep};
pub use crate::config::host_variables::parse_local_address;
pub use crate::config::settings_layer::SettingsLayer;
pub use crate::database::error::{StoreDiskError, is_of_disk};
pub use crate::database::handle::take_failed_hook;
pub use crate::database::hook_failures::FailedHook;
pub use crate::database::progress::report_progress;
pub use crate::database::reader::limit_of_rule;
pub use crate::database::scratch::ScratchSpace;
pub use crate::database::state_machine::PlainFileCounts;
#[cfg(feature = "http")]
pub use crate::http::{event_id::reprint_event_id, token::tokens_in};
pub use crate::log::error::LOST_DATA_ADVICE;
pub use crate::log::evicted::EvictedLog;
pub use crate::log::staging::private_folder;
pub use crate::log::stored_gate::StoredGate;
pub use crate::log::writer::open_log;
pub use crate::node::admin::backup::{MANIFEST, NewBackup, STATE, check_is_empty, claim_folder};
pub use crate::node::admin::download::{SnapshotDownload, StateDecoder};
pub use crate::node::admin::error::AdminAdvice;
pub use crate::node::admin::manifest::BackupManifest;
pub use crate::node::admin::members::{admin_of_client, load_authority};
pub use crate::node::admin::snapshot::{CopyListener, failure_of, save_snapshot};
pub use crate::node::admin::spool::{Spool, SpoolFile};
pub use crate::node::bootstrap::AUTHORITY_FOLDER;
pub use crate::node::builder::{in_own_process, node_of_host, spawn_in};
pub use crate::node::formation::{FoundedCluster, FoundingCommand};
pub use crate::node::plan::OwnProcess;
pub use crate::node::restarts::{ProcessRestart, RestartPause};
pub use crate::node::surroundings::{OpenEnvironment, Surroundings};
pub use crate::node::transfer::{
    TrialFailure, convert_state, has_database, read_plain_file, try_import, uses_database,
    write_plain_file,
};
pub use crate::runtime::admission::{
    LogCapacity, MessageAdmission, MessageRoute, NodeLoad, QueueLimits,
};
pub use crate::runtime::service::panics::{
    hidden_panic, set_abort_writer, show_commands, show_commands_of_virtual_nodes,
};
pub use crate::runtime::service::{AnyReplica, ApplyError, BoxedReplica, SlotWatch};

/// Computations take no virtual time. A node that starts with this clock needs this long to encode
/// a large live state.
pub fn set_encoding_time(
    clock: &mut crate::runtime::clock::RuntimeClock,
    time: std::time::Duration,
) {
    clock.encoding_time = time;
}

/// For the time `lasts`, a node with this clock needs `call_time` for each group of slots or
/// queries.
pub fn slow_down_service(
    clock: &crate::runtime::clock::RuntimeClock,
    call_time: std::time::Duration,
    lasts: std::time::Duration,
) {
    clock.slow_down(call_time, lasts);
}
