//! The commands of a service with recursive and self-describing types, in both encodings.

use std::collections::BTreeMap;

use paxos_core::internal::decode_request;
use paxos_core::{Context, Encoding, StateMachine};
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Command {
    All(Vec<Command>),
    Set(BTreeMap<String, Option<Option<u64>>>),
    Tagged(Tagged),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged {
    Job { done: Option<()>, next: Option<Box<Command>> },
}

#[derive(Default, Serialize, Deserialize)]
struct Service;

impl StateMachine for Service {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::SelfDescribing;
    type Command = Command;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, _: Command) {}

    fn query(&self, (): ()) {}
}

/// A command that a node accepts can be stored in its state, and is restored as the same value.
pub(super) fn decode(input: &[u8]) -> bool {
    let Ok(command) = decode_request::<Service, Command>(input) else { return false };
    let stored = Encoding::SelfDescribing.encode(&command);
    assert_eq!(stored.and_then(|bytes| Encoding::decode(&bytes)), Ok(command));
    true
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let set = || Command::All(vec![Command::Set([("a".to_owned(), Some(None))].into())]);
    let tagged = Command::Tagged(Tagged::Job { done: Some(()), next: Some(set().into()) });
    let seeds = [Encoding::Compact.encode(&set()), Encoding::SelfDescribing.encode(&tagged)];
    seeds.map(|seed| seed.expect("the encoding supports it")).into()
}
