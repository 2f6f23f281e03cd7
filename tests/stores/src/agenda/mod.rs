//! An actor with scheduled messages and an outbox, on each kind of state.

mod actors;
pub mod faults;

use std::path::Path;
use std::time::Duration;

use paxos_app::{Context, Outbox, Scheduled, ServiceRefusal, data};

pub use self::actors::{in_memory, on_keys, on_sqlite};

/// The outbox of all three actors.
pub const MAILS: Outbox<Mail> = Outbox::new("mails");

/// An effect.
#[data]
pub struct Mail {
    /// The appointment that has caused it, or its number.
    pub token: u64,
    /// It tells the handler of a test what to do.
    pub text: String,
}

/// When a message is due.
#[data]
#[derive(Copy)]
pub enum Delay {
    /// After this many milliseconds of replicated time.
    Time(u64),
    /// At this many milliseconds after the present date.
    Date(u64),
}

/// The error that a command returns on purpose, after it has used its context.
#[data]
pub struct Declined;

type Stored<T> = Result<T, ServiceRefusal>;

/// Numbers by their keys. For an appointment, the number is the id of its message.
trait Numbers {
    fn insert(&mut self, key: u64, value: u64) -> Stored<()>;
    fn remove(&mut self, key: u64) -> Stored<Option<u64>>;
}

impl Delay {
    fn duration(self) -> Duration {
        let (Delay::Time(millis) | Delay::Date(millis)) = self;
        Duration::from_millis(millis)
    }

    /// What the clock of this delay shows.
    fn now(self, context: &Context<'_>) -> Duration {
        match self {
            Delay::Time(_) => Duration::from_micros(context.time.0),
            Delay::Date(_) => context.date().expect("the cluster has a date"),
        }
    }

    fn send(
        self,
        context: &mut Context<'_>,
        message: impl paxos_app::service::CommandMessage,
    ) -> Scheduled {
        match self {
            Delay::Time(_) => context.send_after(self.duration(), message),
            Delay::Date(_) => context.send_at(self.now(context) + self.duration(), message),
        }
    }
}

fn cancel(numbers: &mut impl Numbers, context: &mut Context<'_>, token: u64) -> Stored<bool> {
    let id = numbers.remove(token)?;
    if let Some(id) = id {
        context.cancel(Scheduled(id));
    }
    Ok(id.is_some())
}

fn ring(
    numbers: &mut impl Numbers,
    context: &mut Context<'_>,
    token: u64,
    is_early: bool,
) -> Stored<()> {
    assert!(!is_early, "a message is early");
    assert!(numbers.remove(token)?.is_some(), "a message runs twice, or was withdrawn");
    MAILS.put(context, &Mail { token, text: "ring".to_owned() });
    Ok(())
}

/// The file stands for a corrected program.
fn crash_unless(file: &str) {
    assert!(Path::new(file).exists(), "a planted bug");
}
