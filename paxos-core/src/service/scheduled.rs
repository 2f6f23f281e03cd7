//! Messages that a service sends to itself, for a later time.

use std::any::TypeId;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::base::ids::{SessionId, Time};
use crate::encoding::survey::ContentHash;
use crate::encoding::{DEPTH_MAX, compact, self_describing};
use crate::service::context::Context;
use crate::service::pending::changes::PendingChange;
use crate::service::pending::entry::{PendingDue, PendingEntry, micros};

/// The id of a scheduled message. Store it in the state, so that you can
/// [cancel](Context::cancel) the message. It is below 2^53, and never used twice.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(transparent)]
pub struct Scheduled(pub u64);

/// A command that a service can [schedule](Context::send_after). `#[actor]` implements this for the
/// message of each command.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be scheduled",
    note = "write a struct from the module `calls` whose method is a `#[command]`"
)]
pub trait CommandMessage {
    /// The [commands](crate::StateMachine::Command) of the service.
    type Command: Serialize + 'static;

    /// The name of its method. After a drop, the messages with this name are suspended.
    fn name(&self) -> &'static str;

    /// The command that runs.
    fn into_command(self) -> Self::Command;
}

impl Context<'_> {
    /// Runs a command of this service after a delay in [replicated time](Self::time), which stands
    /// still while the cluster is down.
    ///
    /// The message runs once, never early, and in a later slot than this call. It keeps the
    /// identity of the present caller, or has that of `app` after a hook, and passes the access
    /// rule again. Nobody receives its result. If this call returns `Err`, nothing is scheduled.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use paxos_core::{Context, Scheduled, actor, data};
    ///
    /// #[data]
    /// #[derive(Default)]
    /// struct Lamp {
    ///     goes_out: Option<Scheduled>,
    /// }
    ///
    /// #[actor(name = "lamp")]
    /// impl Lamp {
    ///     /// Lights the lamp for one more minute.
    ///     #[command]
    ///     fn press(&mut self, context: &mut Context) {
    ///         let next = context.send_after(Duration::from_mins(1), calls::GoOut);
    ///         if let Some(earlier) = self.goes_out.replace(next) {
    ///             context.cancel(earlier);
    ///         }
    ///     }
    ///
    ///     #[command(internal)]
    ///     fn go_out(&mut self) {
    ///         self.goes_out = None;
    ///     }
    /// }
    /// # fn main() {}
    /// ```
    ///
    /// # Panics
    /// In a slot from before the switch to release 0.6.0, and for the message of another service.
    #[track_caller]
    pub fn send_after(&mut self, delay: Duration, message: impl CommandMessage) -> Scheduled {
        let deadline = Time(self.time.0.saturating_add(micros_rounded_up(delay)));
        self.schedule(PendingDue::Time(deadline), message)
    }

    /// Like [`send_after`](Self::send_after), at a [date](Self::date): the time since 1970 in UTC.
    ///
    /// After an outage, the message is late, and other commands may run before it. So a method that
    /// must refuse after a date compares the date itself.
    ///
    /// # Panics
    /// As for that method.
    #[track_caller]
    pub fn send_at(&mut self, date: Duration, message: impl CommandMessage) -> Scheduled {
        // A date in the past must not count as a long wait, or overtake messages that are due.
        let date = date.max(self.date.unwrap_or_default());
        self.schedule(PendingDue::Date(micros_rounded_up(date)), message)
    }

    /// Removes a scheduled message. Does nothing if it has run, or was cancelled before.
    pub fn cancel(&mut self, Scheduled(id): Scheduled) {
        self.add_to_digest(&[&id.to_le_bytes()]);
        self.pending.list.push(PendingChange::Cancel(id));
    }

    #[track_caller]
    fn schedule<M: CommandMessage>(&mut self, due: PendingDue, message: M) -> Scheduled {
        let name = message.name();
        let command = message.into_command();
        let content = if self.encoding.is_compact() {
            compact::encode(&command, DEPTH_MAX)
        } else {
            self_describing::encode(&command, DEPTH_MAX)
        };
        // The hook for the end of a session has the context of whichever call has caused it.
        let is_hook = self.session == SessionId(0) && !self.is_scheduled;
        let identity = if is_hook { "app" } else { self.identity };
        let hash = ContentHash::of_arguments(&command).unwrap_or_default();
        let id = self.next_pending_id();
        let entry = PendingEntry::new(name, identity, content, due);
        self.add_pending(id, entry, hash, Some(TypeId::of::<M::Command>()));
        Scheduled(id)
    }
}

/// Rounding down would make a message early.
fn micros_rounded_up(duration: Duration) -> u64 {
    micros(duration.saturating_add(Duration::from_nanos(999)))
}
