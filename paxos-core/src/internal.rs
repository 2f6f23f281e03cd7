//! Items that only the crates of this workspace need. They can change in any release.

pub use crate::base::text::without_bom;
pub use crate::cluster::evidence::{ClusterEvidence, NodeCondition};
pub use crate::cluster::formation::{
    FoundingRounds, formed_membership, founding_membership, is_forming, refuses_clients,
};
pub use crate::cluster::membership::comparable_address;
pub use crate::drops::gate::{DropGate, GateDecision, GateOptions};
pub use crate::drops::output::{DropOutput, DropStatus, HookWait, SlotWait};
pub use crate::drops::stored::{DropLedger, FoundNote, SlotAttempt, SlotNote};
pub use crate::drops::verdicts::LoggedVerdicts;
pub use crate::encoding::variants::CommandVariants;
pub use crate::legacy::converted_backups::{is_stored_as, original_snapshot, original_value};
pub use crate::protocol::digests::states_agree;
pub use crate::protocol::drops::{CommandPlace, DropEntry, DropMessage, SlotHold};
pub use crate::protocol::lineage::Descent;
pub use crate::protocol::link_survey::{SurveyAnswer, SurveyRound};
pub use crate::protocol::log_page::{LoggedPage, value_of};
pub use crate::protocol::logged_slots::{LoggedSlots, memory_of};
pub use crate::protocol::vote_fetch::VoteFetch;
pub use crate::roles::assembly::RoleAssembly;
pub use crate::service::command_basis::CommandBasis;
pub use crate::service::drop_history::{DropHistory, DropRecord};
pub use crate::service::event_buffer::rewind_events;
pub use crate::service::key_use::KeyUse;
pub use crate::service::read_memo::{ReadMemo, RecordedRead, detach_memos};
pub use crate::service::replica::conversion::change_service;
pub use crate::service::replica::cursor::LogClocks;
pub use crate::service::replica::dropping::{CommandWatch, drops_in_snapshot};
pub use crate::service::replica::history_mark::HistoryMark;
pub use crate::service::replica::keys::is_key_lookup;
pub use crate::service::replica::overdue::OverdueTimer;
pub use crate::service::replica::streams::{SnapshotEncoder, SnapshotSource, read_snapshot};
pub use crate::service::replica::types::command_variants;
pub use crate::service::replica::value_hash::hashed_form;
pub use crate::service::state_stream::read_state;
pub use crate::upkeep::condition::BLOCKED_AFTER;
pub use crate::upkeep::status::DateError;
