//! Which service and which of its versions the clients of a run use, and the way of their commands
//! from the log to the checkers of that service.

use bytes::Bytes;
use paxos_core::internal::{Commands, Operation, Outcome};
use paxos_core::{Event, Random, SessionId, Slot, StateMachine, Value};

use super::chat_requests::ChatRequest;
use super::client::Client;
use super::counter_requests::{COUNTER_REQUESTS, CounterRequest};
use super::plan::Plan;
use super::services::{Service, Services};
use super::world::World;
use crate::checkers::command_log::CommandLog;
use crate::checkers::counters::Counters;
use crate::checkers::rooms::Rooms;

/// One in this many runs of the chat forgets rooms. Such a run takes several times as long.
const FORGETS_ROOMS_ONE_IN: u64 = 8;

/// What determines the next command of a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Workload {
    /// The version of the service that the cluster runs.
    pub version: u32,
    /// See [`Plan::forgets_rooms`].
    pub forgets_rooms: bool,
}

/// The checkers of the chat and the counter service.
#[derive(Debug, Default)]
pub(super) struct ServiceCheckers {
    /// The number of checked slots.
    slots: u64,
    commands: CommandLog,
    pub(super) rooms: Rooms,
    counters: Counters,
}

/// The command in a slot.
#[derive(Clone, Copy, Debug)]
pub struct LoggedCommand {
    /// The number of the client.
    pub client: u64,
    /// Its session in the log. A key acts as a session with one command.
    pub session: SessionId,
    /// The number of the command in that session.
    pub sequence: u64,
    /// The encoded request.
    pub command: u64,
    /// The encoded reply; `None` if the command was not executed.
    pub reply: Option<u64>,
}

impl Plan {
    /// Lets the clients use this service. The seed determines its first version.
    pub fn with_service(mut self, service: Service) -> Self {
        self.service = service;
        if service == Service::Sum {
            return self;
        }
        let mut random = Random::new(!self.adaptation.seed);
        let versions = if self.upgrades { [1, 1, 2, 2, 4] } else { [1, 2, 3, 4, 5] };
        self.membership.service_version = versions[random.below(5) as usize];
        if service != Service::Chat {
            return self;
        }
        // A chat has a larger state, so its snapshots are fetched in larger chunks.
        self.settings.snapshot_sync.chunk_bytes *= 16;
        self.settings.snapshot_sync.bytes_per_second *= 16;
        if random.below(FORGETS_ROOMS_ONE_IN) == 0 { self.with_forgotten_rooms() } else { self }
    }

    /// Adds enough deletions for the chat to forget rooms.
    pub fn with_forgotten_rooms(mut self) -> Self {
        self.membership.service_version = self.membership.service_version.max(2);
        Plan { forgets_rooms: true, ..self }
    }

    /// The version of the service that the programs support at the end of the run.
    pub(super) fn last_service_version(&self) -> u32 {
        if self.upgrades { Services::VERSION } else { self.membership.service_version }
    }
}

impl World<'_> {
    pub(super) fn workload(&self) -> Workload {
        let version = self.agreement.memberships().at(self.timeline.next()).service_version;
        Workload { version, forgets_rooms: self.plan.forgets_rooms }
    }

    /// Checks a slot of the chat or the counter service when the first node applies it. Other
    /// checkers compare the nodes with each other.
    pub(super) fn check_service_slot(
        &mut self,
        slot: Slot,
        value: &Value,
        (outcomes, events): (&[Outcome], &[Event]),
    ) -> Result<(), String> {
        let version = self.rules_in(slot);
        let ServiceCheckers { slots, commands, rooms, counters } = &mut self.service_checkers;
        if !matches!(self.plan.service, Service::Chat | Service::Counter) || slot.0 != *slots + 1 {
            return Ok(());
        }
        *slots += 1;
        let events: Vec<Event> = events.iter().filter(|event| !is_of_sum(event)).cloned().collect();
        let events = events.as_slice();
        let executed = LoggedCommand::of(value, outcomes)
            .and_then(|logged| Some((logged.command, logged.reply?)));
        let executed = executed.filter(|(command, _)| *command >= COUNTER_REQUESTS);
        let is_new = executed.map_or(Ok(false), |(command, reply)| commands.add(command, reply))?;
        let Some((command, reply)) = executed.filter(|_| is_new) else {
            return match events {
                [] => Ok(()),
                _ => Err(format!("history: {slot} runs no new command, but publishes {events:?}")),
            };
        };
        if let Some(request) = CounterRequest::decode(command) {
            counters.applied(request, reply, events)?;
            commands.set_answer(counters.answer());
        } else if let Some(request) = ChatRequest::decode(command) {
            let author = request.client.to_string();
            rooms.applied(version, &author, &request.to_commands(), reply, events)?;
        }
        Ok(())
    }

    /// Checks the replies and answers of the clients of the chat or the counter service, and the
    /// final rooms on each node. Returns the number of operations.
    pub(super) fn check_service_history(&self) -> Result<usize, String> {
        let ServiceCheckers { commands, rooms, .. } = &self.service_checkers;
        if self.plan.service == Service::Chat {
            for running in self.running.values().filter(|running| running.next().is_some()) {
                rooms.check_list(&running.replica().machine().rooms())?;
            }
        }
        let calls = self.clients.iter().flat_map(|client| client.logged_history.iter().copied());
        let calls: Vec<_> = calls.collect();
        commands.check(&calls).map(|()| calls.len())
    }
}

/// Whether the sum has published an event.
pub(super) fn is_of_sum(event: &Event) -> bool {
    // Excluded: commands and events of the sum, in the checkers of the example services. Stranded
    // batches add to the sum in any run, and the checker `keys` judges them.
    matches!(event.topic.as_str(), "sum" | "alarm")
}

impl LoggedCommand {
    /// The command in a value, if there is one. Simulated clients send one command per batch.
    pub fn of(value: &Value, outcomes: &[Outcome]) -> Option<Self> {
        let Value::Commands(batch) = value else { return None };
        let commands = Commands::<Bytes>::decode(&batch.bytes)?;
        let [entry] = commands.entries.as_slice() else { return None };
        let client = Client::parse_ticket(commands.origin.number).0 as u64;
        let (session, sequence, command) = match &entry.operation {
            Operation::Run { session, sequence, command } => (*session, *sequence, command),
            Operation::RunOnce { key, command } => {
                (SessionId(key.text().parse::<u64>().ok()? << 32 | client), 1, command)
            }
            Operation::Open | Operation::Close { .. } => return None,
        };
        let reply = match outcomes {
            [Outcome::Replied(reply)] => postcard::from_bytes(reply).ok(),
            _ => None,
        };
        let command = postcard::from_bytes(command).ok()?;
        Some(LoggedCommand { client, session, sequence, command, reply })
    }
}
