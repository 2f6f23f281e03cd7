//! The findings that need the answers of only one node.

use std::time::SystemTime;

use paxos_core::Status;
use paxos_core::internal::{UpkeepStatus, printable};

use crate::wire::finding::{HealthFinding, Severity, Symptom};
use crate::wire::protocol::Unavailable;
use crate::wire::protocol::status::NodeStatus;

/// A disk is slow if a write to the log takes longer on average, in microseconds.
const WRITE_US_MAX: u64 = 50_000;

impl HealthFinding {
    /// The findings about a node, the most severe first.
    #[doc(hidden)]
    pub fn of_node(report: &NodeStatus) -> Vec<Self> {
        let node = Some(report.node);
        let own =
            |finding: &Self| HealthFinding { node, text: printable(&finding.text), ..*finding };
        let mut findings: Vec<_> = report.findings.iter().map(own).collect();
        let mut add = |symptom, text: &str| findings.push(Self::new(symptom, node, text));
        for alarm in &report.alarms {
            if alarm == UpkeepStatus::BLOCKED {
                // The node may have a finding of its own that names the call.
                if report.findings.iter().all(|finding| finding.symptom != Symptom::Blocked) {
                    add(Symptom::Blocked, alarm);
                }
            } else if report.findings.iter().all(|finding| finding.text != *alarm) {
                add(Symptom::Alarm, alarm);
            }
        }
        if report.status.alarms > report.alarms.len() as u64 {
            add(Symptom::Alarm, "it has raised an alarm that only its log describes");
        }
        if is_cut_off(report) {
            add(Symptom::CutOff, &Unavailable::of(&report.status).to_string());
        }
        if let Some(seconds) = report.elects_after.map(|rest| rest.as_millis().div_ceil(1000)) {
            let text = format!(
                "it has just started, and votes in no election for {seconds} s more: wait before \
                 you stop another node"
            );
            add(Symptom::Starting, &text);
        }
        if let Some(warning) = report.certificate_warning(SystemTime::now()) {
            let advice = "run `certs renew`, or replace its authority if `certs show` names that";
            add(Symptom::Certificate, &format!("its certificate {warning}: {advice}"));
        }
        if report.write_us > WRITE_US_MAX {
            let text = format!(
                "writes to its disk take {} ms on average, and every command waits for them: use a \
                 faster disk, or find what else uses it",
                report.write_us / 1000
            );
            add(Symptom::DiskSlow, &text);
        }
        prefer_causes(&mut findings);
        Self::sort(&mut findings);
        findings
    }
}

fn is_cut_off(report: &NodeStatus) -> bool {
    let Status { leader, reached, reached_weight, total_weight, needed_weight, .. } =
        &report.status;
    // A witness counts only the first members, so it may follow a leader without a quorum.
    let follows =
        leader.is_some_and(|leader| leader.node != report.node && reached.contains(&leader.node));
    !follows && (*total_weight == 0 || reached_weight < needed_weight)
}

/// The remedy for an effect would mislead.
fn prefer_causes(findings: &mut Vec<HealthFinding>) {
    let symptoms: Vec<_> = findings.iter().map(|finding| finding.symptom).collect();
    let has = |symptom| symptoms.contains(&symptom);
    findings.retain(|finding| match finding.symptom {
        Symptom::NoLeader => !has(Symptom::Forked) && !has(Symptom::CutOff),
        Symptom::CutOff | Symptom::Behind | Symptom::FarBehind => !has(Symptom::Forked),
        _ => true,
    });
    if has(Symptom::DiskStalled) || has(Symptom::DiskHung) {
        // A database waits for the same disk, and so would a new process.
        for finding in findings {
            finding.severity = finding.severity.min(Severity::Unready);
        }
    }
}
