//! Items that only the crates of this workspace need. They can change in any release.

pub use paxos_core::internal::ContentHash;

pub use crate::actors::log::queued_size;
pub use crate::applier::failed_hook::HookOptions;
pub use crate::applier::held::HeldEffects;
pub use crate::applier::host::{ApplyHost, ApplyOutput, ApplyTimer};
pub use crate::applier::results::OnChangedResults;
pub use crate::applier::start::OpenedGate;
pub use crate::applier::store::StateStore;
pub use crate::applier::store::hash_copy;
pub use crate::applier::{Applier, ApplierParts, ApplyStep};
pub use crate::config::folders::{DATA, node_folder};
pub use crate::config::host_variables::parse_local_address;
pub use crate::config::setting_ranges::LEASE_LIMITS;
pub use crate::config::settings_layer::SettingsLayer;
pub use crate::database::error::{StoreDiskError, is_of_disk};
pub use crate::database::handle::{Database, take_failed_hook};
pub use crate::database::progress::report_progress;
pub use crate::database::reader::{limit_between_commands, limit_of_rule};
pub use crate::database::scratch::ScratchSpace;
pub use crate::database::state_machine::PlainFileCounts;
#[cfg(feature = "http")]
pub use crate::http::arguments::parse_json;
#[cfg(feature = "http")]
pub use crate::http::event_id::reprint_event_id;
#[cfg(feature = "http")]
pub use crate::http::json::WithSource;
#[cfg(feature = "http")]
pub use crate::http::login::USER_NAME_MAX;
#[cfg(feature = "http")]
pub use crate::http::method_call::{MethodCall, result_json};
#[cfg(feature = "http")]
pub use crate::http::token::tokens_in;
#[cfg(feature = "http")]
pub use crate::http::versioned::{Versioned, with_field};
pub use crate::log::chosen_reader::ChosenReader;
pub use crate::log::directory::Directory;
pub use crate::log::disk::{Disk, DiskError, DiskOperation, Preparation};
pub use crate::log::error::{FormatError, LOST_DATA_ADVICE, LogError, OpenError};
pub use crate::log::evicted::EvictedLog;
pub use crate::log::frame::FrameError;
pub use crate::log::identity::{DataIdentity, format, format_for_rejoin};
pub use crate::log::inspection::Inspection;
pub use crate::log::lock::{DirectoryLock, LockError};
pub use crate::log::memory::{Faults, MemoryDisk, SECTOR};
pub use crate::log::results::decode_results;
pub use crate::log::retained::{LogReaderId, RetainedLog};
pub use crate::log::segment_report::{LocatedRecord, SegmentReport};
pub use crate::log::snapshot_content::SnapshotContent;
pub use crate::log::snapshots::{ChunkResult, SnapshotError, SnapshotReport, Snapshots};
pub use crate::log::staging::{Staging, private_folder};
pub use crate::log::stored_gate::StoredGate;
pub use crate::log::writer::{DiskSpace, Log, LogOptions, open_log};
pub use crate::methods::names::MethodNames;
pub use crate::node::admin::backup::{MANIFEST, NewBackup, STATE, check_is_empty, claim_folder};
pub use crate::node::admin::download::SnapshotDownload;
pub use crate::node::admin::error::AdminAdvice;
pub use crate::node::admin::manifest::BackupManifest;
pub use crate::node::admin::members::{admin_of_client, load_authority};
pub use crate::node::admin::snapshot::{CopyListener, failure_of, save_snapshot};
pub use crate::node::admin::spool::Spool;
pub use crate::node::bootstrap::restore::init_from_file;
pub use crate::node::builder::{
    accepting_replays, in_own_process, node_of_host, spawn_in, with_program_version,
};
pub use crate::node::formation::command::{FoundedCluster, FoundingCommand};
pub use crate::node::plan::OwnProcess;
pub use crate::node::replay::{LogReplay, LogReplayError};
pub use crate::node::restarts::{ProcessRestart, RestartPause};
pub use crate::node::stopped::StoppedNode;
pub use crate::node::surroundings::Surroundings;
pub use crate::node::transfer::{
    TrialFailure, convert_state, has_database, read_plain_file, try_import, uses_database,
    write_plain_file,
};
pub use crate::runtime::admission::{MessageAdmission, MessageRoute, NodeLoad, QueueLimits};
pub use crate::runtime::clock::{Clock, RuntimeClock};
pub use crate::runtime::environment::Writes;
pub use crate::runtime::messages::{ApplyInput, QueryRequest};
pub use crate::runtime::service::logged_command::LoggedCommand;
pub use crate::runtime::service::panics::{
    hidden_panic, set_abort_writer, show_commands, show_commands_of_virtual_nodes,
};
pub use crate::runtime::service::watch::SlotWatch;
pub use crate::runtime::service::{AnyReplica, ApplyError};
