//! Items that only the crates of this workspace need. They can change in any release.

pub use crate::ancestry::lineage::Descent;
pub use crate::cluster::evidence::{ClusterEvidence, NodeCondition};
pub use crate::extension::link_survey::{SurveyAnswer, SurveyRound};
pub use crate::roles::assembly::RoleAssembly;
pub use crate::service::replica::conversion::change_service;
pub use crate::service::replica::cursor::LogClocks;
pub use crate::service::replica::history_mark::HistoryMark;
pub use crate::service::replica::old_readers::{
    ConvertedStart, convert_start, convert_value, original_snapshot, original_value,
};
pub use crate::upkeep::condition::BLOCKED_AFTER;
pub use crate::upkeep::status::DateError;
