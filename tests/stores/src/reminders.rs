//! Fills the table of pending entries with the commands of the counter, if `REMINDERS` is set.

use std::env;
use std::sync::LazyLock;
use std::time::Duration;

use paxos_actors::{Context, ServiceRefusal};
use paxos_app::Scheduled;
use paxos_app::service::CommandMessage;
use paxos_kv::KvTransaction;

use crate::Command;

/// The key with the id of the large message. It sorts before all names of counters.
const LARGE_KEY: &str = "\0large reminder";
const LARGE_BYTES: usize = 40_000;

/// No test runs that long.
const DELAY: Duration = Duration::from_hours(24);

/// A message with this many bytes.
struct Reminder(usize);

impl CommandMessage for Reminder {
    type Command = Command;

    fn name(&self) -> &'static str {
        "incr"
    }

    fn into_command(self) -> Command {
        Command::Incr { name: "r".repeat(self.0), by: 1 }
    }
}

/// Adds a small message, and replaces the large one. So the table has one entry more than there
/// were commands, and most of its journal is soon outdated.
pub(crate) fn remind(
    keys: &mut KvTransaction,
    context: &mut Context<'_>,
) -> Result<(), ServiceRefusal> {
    static IS_ON: LazyLock<bool> = LazyLock::new(|| env::var_os("REMINDERS").is_some());
    if !*IS_ON {
        return Ok(());
    }
    context.send_after(DELAY, Reminder(1));
    if let Some(large) = keys.get_as::<Scheduled>(LARGE_KEY)? {
        context.cancel(large);
    }
    keys.put_as(LARGE_KEY, &context.send_after(DELAY, Reminder(LARGE_BYTES)))
}
