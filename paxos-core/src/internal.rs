//! Items that only the crates of this workspace need. They can change in any release.

pub use crate::ancestry::fork_check::ForkCheck;
pub use crate::ancestry::runs::{LostData, RunAncestry};
pub use crate::base::duration::{format_duration, parse_duration};
pub use crate::base::ids::{ClusterId, Manifest, Origin};
pub use crate::base::life::Life;
pub use crate::base::payload;
pub use crate::base::payload::decode_sharing;
pub use crate::base::seed::{RandomStream, Seed};
pub use crate::base::text::without_bom;
pub use crate::base::version::VersionEnvelope;
pub use crate::cluster::evidence::{ClusterEvidence, NodeCondition};
pub use crate::cluster::formation::{
    FoundingRounds, formed_membership, founding_membership, is_forming, refuses_clients,
};
pub use crate::cluster::lease_setting::{LeaseChange, LeaseSetting};
pub use crate::cluster::measurements::{LinkMeasurement, Measurements};
pub use crate::cluster::membership::hosted_roles::HostedRoles;
pub use crate::cluster::membership::shortfall::Shortfall;
pub use crate::cluster::membership::{
    ChangeError, MEMBERS_MAX, MembershipError, Reconfigure, comparable_address,
};
pub use crate::cluster::quorums::{Quorums, QuorumsError};
pub use crate::drops::gate::{DropGate, GateDecision, GateOptions};
pub use crate::drops::output::{DropOutput, DropStatus, HookWait, SlotWait};
pub use crate::drops::stored::{DropLedger, FoundNote, SlotAttempt, SlotNote};
pub use crate::drops::verdicts::LoggedVerdicts;
pub use crate::encoding::enum_variant::EnumVariant;
pub use crate::encoding::json::to_json;
pub use crate::encoding::marks;
pub use crate::encoding::marks::{failure_in, printable};
pub use crate::encoding::survey::ContentHash;
pub use crate::encoding::variants::CommandVariants;
pub use crate::legacy::converted_backups::{is_stored_as, original_snapshot, original_value};
pub use crate::legacy::keyed_replies::KeyedReplies;
pub use crate::legacy::migrated::{MigratedBatch, MigratedOperation, command_hash};
pub use crate::protocol::announcement::{Announcement, ServiceTypes};
pub use crate::protocol::comparison::{KeepProgress, LiveDigest, OpenDifference};
pub use crate::protocol::digests::{LogDigest, StateDigest};
pub use crate::protocol::drops::{CommandPlace, DropEntry, DropMessage, SlotHold};
pub use crate::protocol::effect::{ElectionPhase, MembershipStatus, Refusal};
pub use crate::protocol::entry::{BatchContent, ClusterEntry};
pub use crate::protocol::fork::Fork;
pub use crate::protocol::lineage::{Descent, Lineage};
pub use crate::protocol::link_survey::{SurveyAnswer, SurveyRound};
pub use crate::protocol::local::{DiskCondition, Resignation, Restored};
pub use crate::protocol::log_fetch::LogFetch;
pub use crate::protocol::log_page::{LoggedPage, value_of};
pub use crate::protocol::logged_slots::{LoggedSlots, memory_of};
pub use crate::protocol::message::{
    AcceptedValue, ElectionMessage, Heartbeat, Promise, SnapshotMessage,
};
pub use crate::protocol::record::{PeerRun, Record, Recovered, Synced};
pub use crate::protocol::results::{ResultPoint, ResultRecord, ResultTypes, SlotResult, StateHash};
pub use crate::protocol::round_id::RoundId;
pub use crate::protocol::routing::Lane;
pub use crate::protocol::upkeep_message::{HistoryReport, UpkeepMessage};
pub use crate::protocol::value::Batch;
pub use crate::protocol::vote_fetch::VoteFetch;
pub use crate::roles::acceptor::{AcceptorOptions, AcceptorReply, Unsynced};
pub use crate::roles::assembly::RoleAssembly;
pub use crate::roles::election::detector::chen::Chen;
pub use crate::roles::election::detector::fixed::Fixed;
pub use crate::roles::election::detector::normal;
pub use crate::roles::election::detector::phi::Phi;
pub use crate::roles::election::peers::{MAX_LAG, PeerTable};
pub use crate::roles::election::successor::successors;
pub use crate::roles::learner::LearnerOptions;
pub use crate::roles::snapshot_sync::{SnapshotSync, SnapshotSyncOptions};
pub use crate::service::actor_message::{ActorRequest, ActorResponse, is_error};
pub use crate::service::actor_table::{
    ActorGauge, ActorMethod, ActorTable, EventJson, MethodArgument, MethodKind, json_of_event,
};
pub use crate::service::batch::{BATCH_MAX, Commands, Entry, Operation, Undecodable};
pub use crate::service::command_basis::CommandBasis;
pub use crate::service::context::SavedContext;
pub use crate::service::drop_history::{DropHistory, DropRecord};
pub use crate::service::event_buffer::{EventBuffer, EventBufferOptions, Page, rewind_events};
pub use crate::service::events::{FILTER_BYTES_MAX, FILTERS_MAX};
pub use crate::service::key_use::KeyUse;
pub use crate::service::limits::{RESULT_MAX, TOPIC_MAX, check_event_size, oversized_reply};
pub use crate::service::pending::entry::{PendingDue, PendingEntry, PendingState};
pub use crate::service::pending::requests::{
    PendingOrder, PendingPage, PendingQuery, PendingSelection,
};
pub use crate::service::pending::table::{PENDING_BYTES_MAX, PendingSummary};
pub use crate::service::read_memo::{ReadMemo, RecordedRead, detach_memos};
pub use crate::service::replica::conversion::{change_service, keeps_messages};
pub use crate::service::replica::cursor::{LogClocks, LogCursor};
pub use crate::service::replica::dropping::drops_in_snapshot;
pub use crate::service::replica::history_mark::HistoryMark;
pub use crate::service::replica::overdue::OverdueTimer;
pub use crate::service::replica::queries::is_for_replica;
pub use crate::service::replica::results::StateCopy;
pub use crate::service::replica::snapshot::{
    service_of_snapshot, snapshot_for_new_cluster, snapshot_with_journal,
};
pub use crate::service::replica::streams::{SnapshotEncoder, SnapshotSource, read_snapshot};
pub use crate::service::replica::types::{AcceptedEncodings, command_variants};
pub use crate::service::replica::value_hash::hashed_form;
pub use crate::service::replica::{Applied, Outcome, Replica};
pub use crate::service::snapshot_schedule::SnapshotSchedule;
pub use crate::service::state_stream::read_state;
pub use crate::service::values::{
    check_not_internal, check_query_version, decode_new_request, decode_request, decode_result,
    encode_answer, encode_request, fingerprint_of,
};
pub use crate::upkeep::announcer::Announcer;
pub use crate::upkeep::comparison::ComparisonStatus;
pub use crate::upkeep::condition::BLOCKED_AFTER;
pub use crate::upkeep::divergence::{DivergedPart, DivergenceCheck};
pub use crate::upkeep::lease_tuner::LeaseTuner;
pub use crate::upkeep::replay_check::{ChangedResults, ReplayCheck};
pub use crate::upkeep::replica_report::{AppliedSlots, ReplicaSummary};
pub use crate::upkeep::routing::{ComparisonInput, Paths, Readings, UpkeepEffect, UpkeepInput};
pub use crate::upkeep::status::{DateError, SettingRefusal, UpkeepStatus};
pub use crate::upkeep::{Upkeep, UpkeepOptions};
