//! Effects on the world outside of the cluster.

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use serde::Serialize;

use crate::encoding::Encoding;
use crate::encoding::survey::ContentHash;
use crate::service::context::Context;
use crate::service::pending::entry::{PendingDue, PendingEntry, micros};

/// Effects of the type `E`, such as mails, that wait for their delivery. An actor declares it as a
/// constant with `#[outbox]`.
///
/// A command must not reach outside, because every replica runs it. It [puts](Self::put) an effect
/// here instead, together with its other changes. The leader passes each effect to the handler that
/// the program has given to `deliver`: **at least once, and in no promised order**.
///
/// An outbox has one handler, so a second `deliver` for it panics. The leader logs each `#[outbox]`
/// without one.
///
/// ```
/// use paxos_core::{Context, Outbox, actor, data};
///
/// #[data]
/// #[derive(Default)]
/// struct Club(Vec<String>);
///
/// #[actor(name = "club")]
/// impl Club {
///     /// The addresses that still get a welcome mail.
///     #[outbox]
///     const WELCOMES: Outbox<String> = Outbox::new("welcomes");
///
///     #[command]
///     fn join(&mut self, context: &mut Context, address: String) {
///         Self::WELCOMES.put(context, &address);
///         self.0.push(address);
///     }
/// }
/// # fn main() {}
/// ```
pub struct Outbox<E> {
    name: &'static str,
    parallel_attempts: usize,
    timeout: Duration,
    effect: PhantomData<fn() -> E>,
}

impl<E> Outbox<E> {
    /// The outbox with this name. Stored effects have the name, so it never changes.
    pub const fn new(name: &'static str) -> Self {
        let timeout = Duration::from_secs(30);
        Outbox { name, parallel_attempts: 16, timeout, effect: PhantomData }
    }

    /// Sets how many attempts run at once. Default: 16.
    ///
    /// # Panics
    /// For 0.
    #[must_use]
    pub const fn with_parallel_attempts(self, parallel_attempts: usize) -> Self {
        assert!(parallel_attempts > 0, "an outbox needs at least one attempt at a time");
        Outbox { parallel_attempts, ..self }
    }

    /// Sets the time after which an attempt is cancelled, and counts as a failure. Default: 30 s.
    #[must_use]
    pub const fn with_timeout(self, timeout: Duration) -> Self {
        Outbox { timeout, ..self }
    }

    /// Its name, as `pending list` shows it.
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// How many attempts run at once.
    pub const fn parallel_attempts(&self) -> usize {
        self.parallel_attempts
    }

    /// The time limit of one attempt.
    pub const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Adds an effect, unless the command returns `Err`. Returns the id that the handler will get.
    ///
    /// The id stays the same across attempts and leaders, and in a backup, so that the receiver can
    /// ignore repeats. It is below 2^53, and no other effect of the cluster has it.
    ///
    /// # Panics
    /// In a slot from before the switch to release 0.6.0.
    #[track_caller]
    pub fn put(&self, context: &mut Context<'_>, effect: &E) -> u64
    where
        E: Serialize,
    {
        let id = context.next_pending_id();
        let due = PendingDue::Delivery { position: id, since: context.date.map_or(id, micros) };
        // An effect can outlast the program that has written it, so its fields need their names.
        let content = Encoding::SelfDescribing.encode(effect);
        let entry = PendingEntry::new(self.name, "", content, due);
        let hash = ContentHash::of_named_fields(effect).unwrap_or_default();
        context.add_pending(id, entry, hash, None);
        id
    }
}

impl<E> Clone for Outbox<E> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<E> Copy for Outbox<E> {}

impl<E> fmt::Debug for Outbox<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Outbox").field(&self.name).finish()
    }
}
