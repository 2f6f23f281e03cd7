//! `watch`: prints the events of a lock as they happen.

use std::time::Duration;

use clap::Args;
use paxos_actors::client::{ClientError, Read, ReadLevel, TopicFilter, Watched};
use paxos_actors::service::Position;
use paxos_app::block_on;
use paxos_app::exit::Exit;
use paxos_app::options::Common;
use paxos_app::output::Output;
use serde::Serialize;
use tokio::time::sleep;

use lock::machine::LockView;
use lock::machine::event::{LockEvent, lock_topic};
use lock::{LockClient, LockMode, LockSession, Token};

use crate::commands::shared::{others, parse_name};

/// Pause before the next attempt after a failure.
const PAUSE: Duration = Duration::from_millis(200);

const EXAMPLES: &str = "\
Examples:
  lock watch nightly
  lock watch nightly --from 33 -o json    (grants above token 33)
  lock watch nightly --count 1 --via 127.0.0.1:7402";

/// Print each grant of a lock, and the end of each grant, as it happens
///
/// The output begins with the current state. If the connection to a node is lost, the watch
/// continues at another node without missing or repeating an event. If no node stores the missed
/// events any more, it prints a warning and the current state.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct WatchLock {
    /// Name of the lock
    #[arg(value_parser = parse_name)]
    name: String,

    /// Only print events with a higher token than this
    #[arg(long, value_name = "TOKEN")]
    from: Option<Token>,

    /// Stop after this many lines
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,

    #[command(flatten)]
    common: Common,
}

/// A grant of the lock, the end of a grant, or the state of a free lock, as printed.
#[derive(Clone, Copy, Default, Serialize)]
struct Line<'a> {
    event: &'static str,
    name: &'a str,
    token: Token,
    session: Option<LockSession>,
    identity: Option<&'a str>,
    mode: Option<LockMode>,
}

/// The last known state of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct State {
    /// The number of holders.
    holding: u64,
    mode: Option<LockMode>,
    /// The token of the last grant.
    last: Token,
}

impl WatchLock {
    /// Prints events until the line limit is reached or a signal arrives.
    ///
    /// # Errors
    /// If the cluster does not answer the first request, or on a permanent error later.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        block_on(output.while_read(async {
            let locks = LockClient::new(self.common.client()?);
            output.with_outage_reports(locks.client(), self.watch(&locks, output)).await
        }))
    }

    async fn watch(&self, locks: &LockClient, output: &Output) -> anyhow::Result<Exit> {
        let topics = vec![TopicFilter::Exact(lock_topic(&self.name))];
        let mut left = self.count.unwrap_or(u64::MAX);
        let first = locks.show(&self.name, ReadLevel::Linearizable).await?;
        let mut known = State::of(&first.answer);
        self.print_lock(output, &first.answer, &mut left)?;
        let mut watcher =
            locks.client().watch(topics.clone(), Position::start_of(first.source.next));
        while left > 0 {
            match watcher.next_as::<LockEvent>().await? {
                Watched::Event { event, .. } => {
                    let Some(line) = Line::of_event(&self.name, &event) else { continue };
                    known = known.after(&event);
                    self.print(output, &line, &mut left)?;
                }
                Watched::Idle { .. } => {}
                Watched::Lagged { .. } => {
                    let now = self.show_with_retry(locks).await?;
                    watcher =
                        locks.client().watch(topics.clone(), Position::start_of(now.source.next));
                    let state = State::of(&now.answer);
                    if known.misses(state, self.from.unwrap_or_default()) {
                        output.message("events may be missing: the node no longer stores them");
                        self.print_lock(output, &now.answer, &mut left)?;
                    }
                    known = state;
                }
            }
        }
        locks.client().close().await;
        Ok(Exit::Done)
    }

    async fn show_with_retry(&self, locks: &LockClient) -> Result<Read<LockView>, ClientError> {
        loop {
            match locks.show(&self.name, ReadLevel::Linearizable).await {
                Err(error) if error.may_be_temporary() => sleep(PAUSE).await,
                done => return done,
            }
        }
    }

    /// Prints a line for each holder of a lock, or one that it is free.
    fn print_lock(&self, output: &Output, lock: &LockView, left: &mut u64) -> anyhow::Result<()> {
        let free = Line { event: "free", name: &lock.name, token: lock.last, ..Line::default() };
        if lock.holders.is_empty() {
            return self.print(output, &free, left);
        }
        let hidden = others(lock.holding - lock.holders.len() as u64);
        if !hidden.is_empty() {
            output.message(format_args!("showing {} holders{hidden}", lock.holders.len()));
        }
        for holder in &lock.holders {
            let line = Line {
                event: "granted",
                session: Some(holder.session),
                identity: Some(holder.identity.as_str()),
                mode: lock.mode,
                ..free
            };
            self.print(output, &line, left)?;
        }
        Ok(())
    }

    /// Prints a line unless its token is too low, or no more lines are `left` to print.
    fn print(&self, output: &Output, line: &Line<'_>, left: &mut u64) -> anyhow::Result<()> {
        if self.from.is_some_and(|from| line.token <= from) || *left == 0 {
            return Ok(());
        }
        let mut text = format!("{:8}  {}", line.event, line.token);
        text.extend(line.session.map(|session| format!("  session {session}")));
        text.extend(line.identity.map(|identity| format!("  {identity}")));
        if line.mode == Some(LockMode::Shared) {
            text.push_str("  shared");
        }
        output.result(text, line)?;
        *left -= 1;
        Ok(())
    }
}

impl<'a> Line<'a> {
    /// The line of an event that concerns a holder.
    fn of_event(name: &'a str, event: &'a LockEvent) -> Option<Self> {
        let (event, token, session, identity, mode) = match event {
            LockEvent::Granted { session, token, mode, identity } => {
                ("granted", token, session, Some(identity.as_str()), Some(*mode))
            }
            LockEvent::Released { session, token } => ("released", token, session, None, None),
            LockEvent::Expired { session, token } => ("expired", token, session, None, None),
            LockEvent::Gone { .. } | LockEvent::Queued { .. } | LockEvent::Left { .. } => {
                return None;
            }
        };
        Some(Line { event, name, token: *token, session: Some(*session), identity, mode })
    }
}

impl State {
    fn of(lock: &LockView) -> State {
        State { holding: lock.holding, mode: lock.mode, last: lock.last }
    }

    /// The state after an event.
    fn after(self, event: &LockEvent) -> State {
        match event {
            LockEvent::Granted { token, .. } if *token == self.last => {
                State { holding: self.holding + 1, ..self }
            }
            LockEvent::Granted { token, mode, .. } => {
                State { holding: 1, mode: Some(*mode), last: *token }
            }
            LockEvent::Released { token, .. } | LockEvent::Expired { token, .. } => {
                let holding = self.holding.saturating_sub(1);
                let mode = if holding > 0 { self.mode } else { None };
                State { holding, mode, last: *token }
            }
            LockEvent::Gone { .. } | LockEvent::Queued { .. } | LockEvent::Left { .. } => self,
        }
    }

    /// Whether events above the token `from` may be missing between this state and the state `now`.
    /// A lower token than before means that the service removed the lock in between. The sessions
    /// that share a lock may have changed.
    fn misses(self, now: State, from: Token) -> bool {
        let may_differ = self != now || now.mode == Some(LockMode::Shared);
        may_differ && (now.last > from || now.last < self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_missing_only_if_the_state_differs() {
        let state = |holding, last| {
            let mode = (holding > 0).then_some(LockMode::Exclusive);
            State { holding, mode, last: Token(last) }
        };
        let released = LockEvent::Released { session: LockSession(1), token: Token(5) };
        let known = state(1, 5).after(&released);
        assert!(!known.misses(state(0, 5), Token(0)));
        assert!(known.misses(state(1, 6), Token(0)));
        assert!(!known.misses(state(1, 6), Token(6)), "only higher tokens are printed");
        assert!(state(1, 5).misses(state(0, 5), Token(0)));
        assert!(known.misses(state(0, 0), Token(0)), "the lock was removed");
        let shared = State { mode: Some(LockMode::Shared), ..state(1, 5) };
        assert!(shared.misses(shared, Token(0)), "another session may hold it");
    }

    #[test]
    fn a_shared_lock_stays_held_until_its_last_holder_releases_it() {
        let session = LockSession(1);
        let mode = LockMode::Shared;
        let granted = |token| LockEvent::Granted {
            session,
            token: Token(token),
            mode,
            identity: String::new(),
        };
        let released = LockEvent::Released { session, token: Token(5) };
        let free = State { holding: 0, mode: None, last: Token(4) };
        let both = free.after(&granted(5)).after(&granted(5));
        let one = State { holding: 1, mode: Some(mode), last: Token(5) };
        assert_eq!(both.after(&released), one);
        assert_eq!(both.after(&released).after(&released), State { last: Token(5), ..free });
    }
}
