//! Catches the panics of a service, and says what it was running.
//!
//! Invariant: a text for the log has no content of a command or a query. That includes the message
//! of its panic, unless the message is a literal.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::io::{self, Write};
use std::panic::{self, AssertUnwindSafe, PanicHookInfo};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Once, OnceLock};

use bytes::Bytes;
use paxos_core::internal::marks;
use paxos_core::{Slot, StateMachine, Value};
use paxos_net::internal::is_admin;
use thiserror::Error;

use crate::database::is_of_disk;
use crate::shortage;

use super::current_call::{self, ServiceCall};
use super::logged_command::LoggedCommand;

/// The type of [`describe`] for some service.
type Decoder = fn(&Value, u32) -> Option<String>;

/// Parts of the standard library's messages about a lock, a `Once` or a `LazyLock` that an earlier
/// panic has poisoned.
pub(crate) const POISON_TEXTS: [&str; 3] =
    ["PoisonError", "poisoned lock", "has previously been poisoned"];

/// Stands for a message that a text must not have.
const FOR_ADMINS: &str = "only admins get the message";

/// Gets the cause of the failure of one command.
pub(super) type CauseReport = Box<dyn FnOnce(&str)>;

/// Gets the name of each hook that begins, and again with the cause if it fails.
pub type HookReport = Rc<dyn Fn(&'static str, Option<&str>)>;

/// A panic of the service in a slot, with advice for the operator.
#[derive(Debug, Error)]
#[error("{description}. {advice}")]
pub struct SlotPanic {
    /// The slot and the call.
    description: String,
    advice: String,
}

/// The message of a panic.
pub(crate) struct PanicMessage {
    text: String,
    /// It is part of the program, so it can quote no data.
    is_literal: bool,
}

impl PanicMessage {
    fn of(payload: &(dyn Any + Send)) -> Self {
        let formatted = payload.downcast_ref::<String>().map(String::as_str);
        let text = formatted.or(payload.downcast_ref().copied()).unwrap_or("no message");
        PanicMessage { text: marks::printable(text), is_literal: formatted.is_none() }
    }

    /// What the sender of a request learns about its panic. The identity is `None` if it is not
    /// known at that place.
    pub(super) fn for_caller(&self, identity: Option<&str>) -> String {
        let is_shown = identity.is_some_and(is_admin) || SHOWS_COMMANDS.load(Ordering::Relaxed);
        format!("the service panicked: {}", if is_shown { &self.text } else { FOR_ADMINS })
    }

    /// What the caller of a query gets.
    pub(crate) fn as_answer(&self, identity: &str) -> Bytes {
        marks::failure(self.for_caller(Some(identity))).into()
    }

    /// Outside of a node, the message goes to the operator who has the files.
    fn may_be_logged(&self) -> bool {
        self.is_literal || IS_OFFLINE.get() || logs_commands()
    }
}

thread_local! {
    /// The last call that this thread has begun in the current slot.
    static CALL: Cell<Option<ServiceCall>> = const { Cell::new(None) };
    /// The call in which a database has failed.
    static FAILED_CALL: Cell<Option<ServiceCall>> = const { Cell::new(None) };
    /// The slot that this thread applies, if a panic aborts the process.
    static APPLYING: RefCell<Option<(Slot, Value, Decoder)>> = const { RefCell::new(None) };
    /// Set while a command of a watched slot runs.
    static REPORT: Cell<Option<CauseReport>> = const { Cell::new(None) };
    /// Set while a watched slot runs.
    static HOOK_REPORT: RefCell<Option<HookReport>> = const { RefCell::new(None) };
    /// Whether this thread applies a stored log outside of a node.
    static IS_OFFLINE: Cell<bool> = const { Cell::new(false) };
    /// Whether the nodes on this thread belong to a test in virtual time.
    static IS_VIRTUAL: Cell<bool> = const { Cell::new(false) };
    /// Whether this thread is within [`catch`], or serves HTTP.
    static IS_IN_SERVICE: Cell<bool> = const { Cell::new(false) };
}

static SHOWS_COMMANDS: AtomicBool = AtomicBool::new(false);

static ABORT_WRITER: OnceLock<fn(&str)> = OnceLock::new();

/// Sets how the last message before an abort reaches stderr. The function must not buffer it.
pub fn set_abort_writer(write: fn(&str)) {
    ABORT_WRITER.get_or_init(|| write);
}

/// From now on, the log of this process has the failing commands and all messages. For `dev`.
pub fn show_commands() {
    SHOWS_COMMANDS.store(true, Ordering::Relaxed);
}

/// From now on, the nodes on this thread report failing commands with all messages. For the nodes
/// of the test kit: only the author of the service reads its findings.
pub fn show_commands_of_virtual_nodes() {
    IS_VIRTUAL.set(true);
}

fn logs_commands() -> bool {
    IS_VIRTUAL.get() || SHOWS_COMMANDS.load(Ordering::Relaxed)
}

/// Declares that this thread runs the routes and the login of a program. The message of a panic
/// there can quote a body or a token.
#[cfg(feature = "http")]
pub(crate) fn serve_requests_on_this_thread() {
    IS_IN_SERVICE.set(true);
}

/// What a hook for panics must print instead of this one, if its message can quote a request.
pub fn hidden_panic(panic: &PanicHookInfo<'_>) -> Option<String> {
    if !IS_IN_SERVICE.get() || PanicMessage::of(panic.payload()).may_be_logged() {
        return None;
    }
    let place = panic.location().map(|place| format!(" at {place}")).unwrap_or_default();
    Some(format!("panicked{place}"))
}

#[inline]
pub(super) fn begin(call: ServiceCall) {
    CALL.set(Some(call));
    current_call::publish(call);
    report_hook(call, None);
}

/// Sets the function that follows the hooks, until the end of [`catch_in_slot`].
pub(super) fn watch_hooks(report: HookReport) {
    HOOK_REPORT.set(Some(report));
}

/// Sets the function that gets the message of a panic in this slot. Returns the previous one.
pub(super) fn replace_report(report: Option<CauseReport>) -> Option<CauseReport> {
    REPORT.replace(report)
}

/// A database has failed in the last call, or before it.
pub(super) fn keep_call(error: &io::Error) {
    if FAILED_CALL.get().is_none()
        && let Some(call) = CALL.get()
    {
        FAILED_CALL.set(Some(call));
        if !is_of_disk(error) {
            report_hook(call, Some(&marks::printable(error)));
        }
    }
}

/// The slot and the call in which a database has failed.
pub(super) fn place_of_failure(slot: Slot, value: &Value, decode: Decoder) -> String {
    place(slot, FAILED_CALL.take(), value, decode)
}

/// The index, the client and the variant of a command of the service `S`.
pub(super) fn describe<S: StateMachine>(value: &Value, index: u32) -> Option<String> {
    let command = LoggedCommand::at::<S>(value, index)?;
    Some(if logs_commands() { command.to_string() } else { command.without_content::<S>() })
}

/// Runs a call that changes no state. The error is the message of its panic.
pub(crate) fn catch<T>(call: impl FnOnce() -> T) -> Result<T, PanicMessage> {
    let was_in_service = IS_IN_SERVICE.replace(true);
    let result = panic::catch_unwind(AssertUnwindSafe(call));
    IS_IN_SERVICE.set(was_in_service);
    result.map_err(|panic| PanicMessage::of(&*panic))
}

/// Applies a slot. The error names the slot, the client and the variant of a panic. If panics
/// abort the process, that text goes to stderr first.
pub(super) fn catch_in_slot<T>(
    slot: Slot,
    value: &Value,
    decode: Decoder,
    apply: impl FnOnce() -> T,
) -> Result<T, SlotPanic> {
    CALL.set(None);
    if cfg!(panic = "abort") {
        static HOOK: Once = Once::new();
        HOOK.call_once(extend_panic_hook);
        APPLYING.set(Some((slot, value.clone(), decode)));
    }
    let applied = catch(apply);
    APPLYING.set(None);
    let applied = applied.map_err(|message| report(slot, value, decode, &message));
    HOOK_REPORT.set(None);
    applied
}

/// Applies slots outside of a node, where a panic needs other advice. After an abort, no caller
/// could replace that.
pub(crate) fn offline<T>(apply: impl FnOnce() -> T) -> T {
    IS_OFFLINE.set(true);
    let applied = apply();
    IS_OFFLINE.set(false);
    applied
}

fn extend_panic_hook() {
    let previous = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        previous(panic);
        if let Ok(Some((slot, value, decode))) = APPLYING.try_with(RefCell::take) {
            let text = report(slot, &value, decode, &PanicMessage::of(panic.payload())).to_string();
            match ABORT_WRITER.get() {
                Some(write) => write(&text),
                None => drop(writeln!(io::stderr(), "{text}")),
            }
        }
    }));
}

#[inline]
fn report_hook(call: ServiceCall, cause: Option<&str>) {
    if let ServiceCall::Hook(name) = call
        && let Some(report) = HOOK_REPORT.with_borrow(Option::clone)
    {
        report(name, cause);
    }
}

fn report(slot: Slot, value: &Value, decode: Decoder, panic: &PanicMessage) -> SlotPanic {
    let message = panic.text.as_str();
    if let Some(report) = REPORT.take() {
        report(message);
    }
    if let Some(call) = CALL.get() {
        report_hook(call, Some(message));
    }
    let place = place(slot, CALL.get(), value, decode);
    let advice = match CALL.get() {
        _ if IS_OFFLINE.get() => {
            "The source is unchanged: correct the service that has written this log, so that this \
             call returns"
        }
        Some(ServiceCall::Command(_)) => {
            "Nothing is lost: start the nodes again. If every replica fails twice in a new \
             command, the cluster can drop it. Otherwise correct the service so that this call \
             returns"
        }
        _ => {
            "Nothing is lost: correct the service so that this call returns, and start the nodes \
             again"
        }
    };
    let advice = if shortage::is_quoted_in(message) { shortage::advice() } else { advice.into() };
    // A hook has no command, and no drop would give its message to an admin.
    let is_of_hook = matches!(CALL.get(), Some(ServiceCall::Hook(_)));
    let shown = if is_of_hook || panic.may_be_logged() {
        message
    } else {
        // The supervisor recognises poison by these words.
        let poison = POISON_TEXTS.into_iter().find(|text| message.contains(text));
        poison.unwrap_or("the message can quote the command: see `drops show`")
    };
    SlotPanic { description: format!("the service panicked ({shown}) {place}"), advice }
}

fn place(Slot(slot): Slot, call: Option<ServiceCall>, value: &Value, decode: Decoder) -> String {
    let call = call.map(|call| match call {
        // The log has every other command.
        ServiceCall::Command(index) => decode(value, index).unwrap_or("a scheduled message".into()),
        ServiceCall::Hook(name) => format!("`{name}`"),
    });
    let call = call.map(|call| format!(", in {call}")).unwrap_or_default();
    format!("in slot {slot}{call}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logged(payload: &(dyn Any + Send)) -> String {
        report(Slot(7), &Value::Noop, |_, _| None, &PanicMessage::of(payload)).to_string()
    }

    #[test]
    fn the_log_gets_a_formatted_message_only_from_a_hook() {
        let formatted = "no user hunter2".to_owned();
        CALL.set(Some(ServiceCall::Command(0)));
        assert!(logged(&"a bug").contains("(a bug)") && !logged(&formatted).contains("hunter2"));
        assert!(offline(|| logged(&formatted)).contains("hunter2"));
        CALL.set(Some(ServiceCall::Hook("on_timer")));
        assert!(logged(&formatted).contains("hunter2"));
        CALL.set(None);
    }

    #[test]
    fn only_the_report_of_a_node_advises_a_restart() {
        let text = || logged(&"a bug");
        assert!(offline(text).contains("in slot 7. The source is unchanged"));
        assert!(text().contains("start the nodes again"));
    }
}
