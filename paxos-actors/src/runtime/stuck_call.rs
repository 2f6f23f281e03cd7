//! Describes the call that keeps a replica from applying commands, and what ends that.

use std::fmt;

use paxos_core::internal::HookWait;
use paxos_core::{NodeId, Slot};
use paxos_net::{HealthFinding, Severity, Symptom};

use crate::runtime::service::current_call::{CallPlace, ServiceCall};

/// In an alarm or a finding, this precedes an error of the service, which can quote its state.
pub(crate) const SERVICE_REASON: &str = ". The reason: ";

/// A call that does not return, or a hook that keeps failing. Its text has no data of the service.
#[derive(Clone, Debug)]
pub(crate) struct StuckCall {
    pub(crate) symptom: Symptom,
    /// `None` outside of a slot.
    pub(crate) slot: Option<Slot>,
    pub(crate) hook: Option<String>,
    /// The index of the command in its batch.
    pub(crate) index: Option<u32>,
    cause: Option<String>,
}

impl StuckCall {
    /// A call at this place does not return.
    pub(crate) fn blocked(place: Option<CallPlace>) -> Self {
        let (hook, index) = match place.and_then(|place| place.call) {
            Some(ServiceCall::Hook(name)) => (Some(name.to_owned()), None),
            Some(ServiceCall::Command(index)) => (None, Some(index)),
            None => (None, None),
        };
        let slot = place.map(|place| place.slot);
        StuckCall { symptom: Symptom::Blocked, slot, hook, index, cause: None }
    }

    pub(crate) fn of_hook(wait: &HookWait) -> Self {
        let without_message = "the process has ended in it, as after a stack overflow or a kill";
        StuckCall {
            symptom: Symptom::HookFails,
            slot: Some(wait.slot),
            hook: Some(wait.hook.clone()),
            index: None,
            cause: Some(wait.cause.as_deref().unwrap_or(without_message).to_owned()),
        }
    }

    /// What an operator can do.
    pub(crate) fn remedy(&self) -> &'static str {
        match (self.symptom, self.slot, self.index) {
            (Symptom::HookFails, ..) => {
                "correct the service so that this call succeeds, and start the nodes with that \
                 program. Nothing is lost"
            }
            (_, None, _) => "if it does not end, kill this process and start it again",
            (_, _, None) => "if it does not end, start the nodes with a corrected program",
            (_, _, Some(_)) => {
                "if it does not end, start the nodes with a corrected program. Or kill the process \
                 of every replica, and again when its start hangs there too: unless a node has \
                 `never_drop`, the cluster then drops the command"
            }
        }
    }

    /// The call, such as "command 2 of slot 17".
    pub(crate) fn place(&self) -> String {
        let Some(Slot(slot)) = self.slot else {
            return "a query or another call outside of a slot".to_owned();
        };
        match (&self.hook, self.index) {
            (Some(hook), _) if hook == "on_upgrade" => {
                format!("the migration (`{hook}`) in slot {slot}")
            }
            (Some(hook), _) => format!("`{hook}` in slot {slot}"),
            (None, Some(index)) => format!("command {index} of slot {slot}"),
            (None, None) => format!("slot {slot}"),
        }
    }

    /// The text with the error of the service, which only admins and the log may get.
    pub(crate) fn with_cause(&self) -> String {
        match &self.cause {
            Some(cause) => format!("{self}{SERVICE_REASON}{cause}"),
            None => self.to_string(),
        }
    }

    pub(crate) fn finding(&self, node: NodeId) -> HealthFinding {
        let mut finding = HealthFinding::new(self.symptom, Some(node), self.with_cause());
        finding.severity = finding.severity.max(Severity::Unready);
        finding
    }
}

impl fmt::Display for StuckCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = self.place();
        if self.symptom == Symptom::HookFails {
            write!(f, "{place} keeps failing")?;
        } else {
            write!(f, "a call into the service does not return ({place})")?;
        }
        write!(f, ", so this node applies no commands: {}", self.remedy())
    }
}
