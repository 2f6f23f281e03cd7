//! The slots that replay by the rules for SQL of release 0.3.0.

use paxos_core::{Context, FrameworkVersion};

/// That release refused some statements that work today, such as those with `sqrt`, and counted
/// fewer steps. A replica that applied them by today's rules would diverge.
pub(crate) fn has_old_rules(context: &Context<'_>) -> bool {
    context.framework_version() < FrameworkVersion::V4
}
