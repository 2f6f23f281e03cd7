//! Catches the panics of a service, and says what it was running.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::io::{self, Write};
use std::panic::{self, AssertUnwindSafe};
use std::rc::Rc;
use std::sync::{Once, OnceLock};

use bytes::Bytes;
use paxos_core::encoding::marks;
use paxos_core::{Slot, Value};
use thiserror::Error;

use crate::database::is_of_disk;
use crate::shortage;

use super::current_call::{self, ServiceCall};
use super::logged_command::LoggedCommand;

type Decoder = fn(&Value) -> Vec<LoggedCommand>;

/// Gets the cause of the failure of one command.
pub(super) type CauseReport = Box<dyn FnOnce(&str)>;

/// Gets the name of each hook that begins, and again with the cause if it fails.
pub type HookReport = Rc<dyn Fn(&'static str, Option<&str>)>;

/// A panic of the service in a slot, with advice for the operator.
#[derive(Debug, Error)]
#[error("{description}. {advice}")]
pub struct SlotPanic {
    /// The message, the slot and the call.
    description: String,
    advice: String,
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
}

static ABORT_WRITER: OnceLock<fn(&str)> = OnceLock::new();

/// Sets how the last message before an abort reaches stderr. The function must not buffer it.
pub fn set_abort_writer(write: fn(&str)) {
    ABORT_WRITER.get_or_init(|| write);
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

/// What the caller of a query gets after a panic with this message.
pub(crate) fn as_answer(panic: &str) -> Bytes {
    marks::failure(format!("the service panicked: {panic}")).into()
}

/// Runs a call that changes no state. The error is the message of its panic.
pub(crate) fn catch<T>(call: impl FnOnce() -> T) -> Result<T, String> {
    panic::catch_unwind(AssertUnwindSafe(call)).map_err(|panic| message(&*panic))
}

/// Applies a slot. The error names the slot, the client and the command of a panic. If panics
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
            let text = report(slot, &value, decode, &message(panic.payload())).to_string();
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

fn report(slot: Slot, value: &Value, decode: Decoder, message: &str) -> SlotPanic {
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
    SlotPanic { description: format!("the service panicked ({message}) {place}"), advice }
}

fn place(Slot(slot): Slot, call: Option<ServiceCall>, value: &Value, decode: Decoder) -> String {
    let call = call.and_then(|call| match call {
        ServiceCall::Command(index) => {
            decode(value).iter().find(|command| command.index == index).map(ToString::to_string)
        }
        ServiceCall::Hook(name) => Some(format!("`{name}`")),
    });
    let call = call.map(|call| format!(", in {call}")).unwrap_or_default();
    format!("in slot {slot}{call}")
}

fn message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    marks::printable(text.or(panic.downcast_ref().copied()).unwrap_or("no message"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_report_of_a_node_advises_a_restart() {
        let text = || report(Slot(7), &Value::Noop, |_| Vec::new(), "a bug").to_string();
        assert!(offline(text).contains("in slot 7. The source is unchanged"));
        assert!(text().contains("start the nodes again"));
    }
}
