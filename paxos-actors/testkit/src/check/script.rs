//! Turns steps into a log, with the generators of the user.

use std::mem::take;

use bytes::Bytes;
use paxos_actors::internal::LoggedCommand;
use paxos_core::internal::{decode_request, format_duration};
use paxos_core::{Random, StateMachine, Value};

use super::steps::Step;
use crate::finding::Finding;
use crate::json::shown;
use crate::local::Local;
use crate::panics;
use crate::values;

/// Time stops after this many deadlines in one step.
// Excluded: longer series of deadlines. A periodic timer would take too long.
const DEADLINES_MAX: usize = 16;

type Generator<'a, S, T> = Box<dyn Fn(&mut Random, &S) -> T + 'a>;

pub(super) struct Generators<'a, S: StateMachine> {
    pub(super) commands: Option<Generator<'a, S, S::Command>>,
    pub(super) queries: Option<Generator<'a, S, S::Query>>,
    pub(super) identities: Vec<String>,
}

/// What every replica of a run does.
#[derive(Default)]
pub(super) struct Script {
    pub(super) actions: Vec<Action>,
    /// Why the script ends before its last step, if it does.
    pub(super) ended_by: Option<Finding>,
    /// For each command, whether the access rule has denied it.
    pub(super) denials: Vec<bool>,
}

pub(super) enum Action {
    Apply(Value),
    Query {
        identity: String,
        query: Bytes,
    },
    /// The twin restarts from a snapshot.
    Snapshot,
    /// Describes the values that follow.
    Note(String),
}

impl Script {
    pub(super) fn of<S: StateMachine>(generators: &Generators<'_, S>, steps: &[Step]) -> Self {
        let mut script = Script::default();
        let ended = panics::catch(|| {
            let mut local = Local::<S>::new();
            script.take_log(&mut local);
            for step in steps {
                // The value with a panic belongs to the script.
                let result = panics::catch(|| script.add(generators, &mut local, step));
                script.take_log(&mut local);
                result?;
            }
            // Even a short run must show a state that cannot be restored.
            script.actions.push(Action::Snapshot);
            Ok(())
        });
        Script { ended_by: ended.err(), ..script }
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Value> {
        self.actions.iter().filter_map(|action| match action {
            Action::Apply(value) => Some(value),
            _ => None,
        })
    }

    /// The first `count` actions as text.
    pub(super) fn describe<S: StateMachine>(&self, count: usize) -> Vec<String> {
        let describe = |action: &Action| match action {
            Action::Apply(value) => LoggedCommand::all_in::<S>(value).iter().map(line).collect(),
            Action::Query { identity, query } => {
                let query = decode_request::<S, S::Query>(query);
                query.iter().map(|query| format!("query {} as {identity}", shown(query))).collect()
            }
            Action::Snapshot => vec!["a replica restarts from a snapshot".to_owned()],
            Action::Note(text) => vec![text.clone()],
        };
        self.actions.iter().take(count).flat_map(describe).collect()
    }

    fn add<S: StateMachine>(
        &mut self,
        generators: &Generators<'_, S>,
        local: &mut Local<S>,
        step: &Step,
    ) -> Result<(), Finding> {
        let command = |seed: u64, state: &S| {
            generators.commands.as_ref().expect("it was checked")(&mut Random::new(seed), state)
        };
        let identities = &generators.identities;
        let caller = |seed: u64| &identities[(seed % identities.len() as u64) as usize];
        match *step {
            Step::Commands { client, ref seeds } => {
                let clients = identities.iter().map(String::as_str).cycle().skip(client);
                let commands = seeds.iter().map(|seed| command(*seed, local.state()));
                let batch: Vec<_> = clients.zip(commands).collect();
                self.denials
                    .extend(local.run_batch(&batch)?.iter().map(|outcome| outcome.is_denial()));
            }
            Step::KeyedCommand { seed } => {
                self.note("the next command has a session of its own".to_owned());
                let command = command(seed, local.state());
                let reply = local.run_once(caller(seed), &seed.to_string(), &command)?;
                self.denials.push(reply.is_denial());
            }
            Step::Query { seed } => {
                if let Some(next) = &generators.queries {
                    let query = next(&mut Random::new(seed), local.state());
                    let query = values::request::<S, _>("query", &query)?;
                    self.actions.push(Action::Query { identity: caller(seed).clone(), query });
                }
            }
            Step::Advance(duration) => {
                let note = |duration| format!("time advances by {}", format_duration(duration));
                self.note(note(duration));
                let passed = local.advance_up_to(duration, DEADLINES_MAX);
                self.actions.pop();
                self.note(note(passed));
            }
            Step::EndSession { client } => {
                self.note(format!("the session of {} ends", identities[client]));
                local.end_session(&identities[client]);
            }
            Step::ChangeLeader => {
                self.note("another node becomes the leader".to_owned());
                local.change_leader();
            }
            Step::Snapshot => self.actions.push(Action::Snapshot),
        }
        Ok(())
    }

    fn note(&mut self, text: String) {
        self.actions.push(Action::Note(text));
    }

    fn take_log<S: StateMachine>(&mut self, local: &mut Local<S>) {
        let log = take(&mut local.driver().log);
        self.actions.extend(log.into_iter().map(|(_, value)| Action::Apply(value)));
    }
}

fn line(logged: &LoggedCommand) -> String {
    let command = logged.command.as_ref().map(shown).or(logged.error.clone()).unwrap_or_default();
    let batch = if logged.index > 0 { ", in the same batch" } else { "" };
    format!("{}{batch}: {command}", logged.client)
}
