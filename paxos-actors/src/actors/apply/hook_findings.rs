//! The findings about hooks of the service that keep failing.

use std::time::Duration;

use paxos_core::NodeId;
use paxos_net::{HealthFinding, Severity, Symptom};

use crate::runtime::service::AnyReplica;
use crate::runtime::stuck_call::SERVICE_REASON;

/// A correction within the same version would make the replicas differ.
const ADVICE: &str = "repair the state with a command, or correct the service in a new `VERSION`";

/// A timer that may still make progress causes a warning when it has been overdue for this long.
const PORTIONS_TIME_MAX: Duration = Duration::from_secs(3600);

/// At most one finding for each hook.
pub(super) fn of(replica: &mut dyn AnyReplica, node: NodeId) -> Vec<HealthFinding> {
    let mut overdue = replica.overdue_timer();
    let mut findings = Vec::new();
    let failures = replica.database().map(|database| database.hook_failures.iter());
    for failed in failures.into_iter().flatten() {
        let hook = failed.hook;
        let effect = match hook {
            "on_timer" if failed.fails_always() && overdue.is_some() => {
                // The refusal explains the deadline.
                overdue = None;
                "no later timer fires"
            }
            "next_deadline" if failed.fails_always() => "no timer fires",
            // These calls are not repeated, so a success does not make up for a failure.
            "on_session_end" | "on_leader_change" if failed.fails_often() => "its changes are lost",
            _ => continue,
        };
        let reason = &failed.reason;
        let text = format!("`{hook}` keeps failing, so {effect}: {ADVICE}{SERVICE_REASON}{reason}");
        let mut finding = HealthFinding::new(Symptom::HookFails, Some(node), text);
        if !failed.fails_always() {
            finding.severity = Severity::Warning;
        }
        findings.push(finding);
    }
    if let Some(timer) = overdue
        && (timer.is_stuck() || timer.duration() >= PORTIONS_TIME_MAX)
    {
        let text = format!(
            "`on_timer` has left its deadline in the past for {} s, so later timers may wait. It \
             must move or clear the deadline: {ADVICE}",
            timer.duration().as_secs()
        );
        let mut finding = HealthFinding::new(Symptom::HookFails, Some(node), text);
        if !timer.is_stuck() {
            finding.severity = Severity::Warning;
        }
        findings.push(finding);
    }
    findings
}
