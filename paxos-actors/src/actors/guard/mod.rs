//! The evidence and the rules of the guard.

pub(super) mod leader_evidence;
pub(super) mod link_survey;
pub(super) mod readiness;
