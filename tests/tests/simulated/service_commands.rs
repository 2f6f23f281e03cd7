//! Simulated clients use every command of each example service, and reach its rare cases.

use std::collections::BTreeSet;

use chat::ChatService;
use counter::CounterService;
use lock::LockServiceV2;
use paxos_core::internal::{Applied, Replica, Undecodable};
use paxos_core::{NodeId, Slot, StateMachine, Value};
use paxos_simulator::simulation::chat_requests::ChatRequest;
use paxos_simulator::simulation::counter_requests::CounterRequest;
use paxos_simulator::simulation::lock_requests::{LockReply, LockRequest};
use paxos_simulator::simulation::{
    LoggedCommand, Plan, PlantedBug, Service, Services, Situation, run_with, run_with_bug,
};
use serde::de::value::Error;
use serde::de::{Deserialize, Deserializer, Error as _, Visitor};
use serde::forward_to_deserialize_any;

/// Records the commands that replicas have executed, with their replies.
#[derive(Default)]
struct Executed(BTreeSet<(u64, u64)>);

impl PlantedBug for Executed {
    fn apply(
        &mut self,
        _: NodeId,
        replica: &mut Replica<Services>,
        slot: Slot,
        value: &Value,
    ) -> Result<Applied, Undecodable> {
        let applied = replica.apply(slot, value)?;
        let command = LoggedCommand::of(value, &applied.outcomes);
        self.0.extend(command.and_then(|logged| Some((logged.command, logged.reply?))));
        Ok(applied)
    }
}

/// Learns the variants of an enum from its implementation of `Deserialize`.
struct Variants<'a>(&'a mut BTreeSet<String>);

impl<'de> Deserializer<'de> for Variants<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("no enum"))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        variants: &[&str],
        _: V,
    ) -> Result<V::Value, Error> {
        self.0.extend(variants.iter().map(ToString::to_string));
        Err(Error::custom("no value"))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit
        unit_struct newtype_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}

/// Runs seeds until the set of names of the executed commands and replies is the expected one.
fn assert_names(
    service: Service,
    expected: &BTreeSet<String>,
    of: impl Fn(u64, u64) -> Vec<String>,
) {
    let mut found = BTreeSet::new();
    for seed in 0..40 {
        let mut executed = Executed::default();
        run_with_bug(seed, |plan| plan.with_service(service), &mut executed).unwrap();
        found.extend(executed.0.into_iter().flat_map(|(command, reply)| of(command, reply)));
        if found == *expected {
            return;
        }
    }
    panic!("simulated clients have used {found:?}, expected {expected:?}");
}

fn assert_every_command_runs<S: StateMachine>(
    service: Service,
    decode: fn(u64) -> Vec<S::Command>,
) {
    let mut variants = BTreeSet::new();
    assert!(S::Command::deserialize(Variants(&mut variants)).is_err() && !variants.is_empty());
    let name = |command: &S::Command| match serde_json::to_value(command).unwrap() {
        serde_json::Value::Object(fields) => fields.keys().next().unwrap().clone(),
        unit => unit.as_str().unwrap().to_owned(),
    };
    assert_names(service, &variants, |command, _| decode(command).iter().map(name).collect());
}

#[test]
#[ignore = "slow"]
fn simulated_clients_send_every_command_of_each_service() {
    assert_every_command_runs::<CounterService>(Service::Counter, |command| {
        vec![CounterRequest::decode(command).unwrap().to_command()]
    });
    assert_every_command_runs::<ChatService>(Service::Chat, |command| {
        ChatRequest::decode(command).unwrap().to_commands()
    });
    assert_every_command_runs::<LockServiceV2>(Service::Lock, |command| {
        Vec::from_iter(LockRequest::decode(command).unwrap().to_command())
    });
}

#[test]
#[ignore = "slow"]
fn simulated_lock_clients_get_every_kind_of_reply() {
    let expected = "Opened Held Waiting Taken Renewed Released Closed Expired NotHolder NotYours \
                    HeldByOther Free OtherMode AlreadyStarted BadPeriod BadTimes Restored";
    let expected = expected.split(' ').map(str::to_owned).collect();
    assert_names(Service::Lock, &expected, |_, reply| {
        format!("{:?}", LockReply::decode(reply)).split('(').take(1).map(str::to_owned).collect()
    });
}

#[test]
#[ignore = "slow"]
fn followers_miss_no_message_of_a_forgotten_room() {
    for (version, situation) in
        [(2, Situation::FollowedRoomBeginsAgain), (3, Situation::ForgottenRoomContinues)]
    {
        let plan = |plan: Plan| {
            let mut plan = plan.of_voters(3).with_service(Service::Chat).with_forgotten_rooms();
            plan.membership.service_version = version;
            Plan { upgrades: false, ..plan }
        };
        let occurs = |seed| run_with(seed, plan).unwrap().situations.contains(&situation);
        assert!((0..20).any(occurs), "{situation:?} does not occur");
    }
}
