//! Simulated clients of a replicated sum, counter, chat or lock service: one operation at a time,
//! retried under its session and sequence until it is answered.

use bytes::Bytes;
use paxos_core::internal::{Commands, Entry, Operation, Origin};
use paxos_core::{IdempotencyKey, NodeId, Random, ReadLevel, SessionId, Time};

use super::chat_requests::ChatRequest;
use super::counter_requests::CounterRequest;
use super::lock_clients::LockClient;
use super::lock_requests::{ADMIN, LockReply, LockRequest};
use super::services::Service;
use super::workload::Workload;
use crate::checkers::command_log;
use crate::checkers::counter_history::{Action, Call};

/// If the plan has idempotency keys, one in this many commands has one. Each enlarges the state.
pub(super) const KEY_ONE_IN: u64 = 32;

/// A client.
#[derive(Debug)]
pub struct Client {
    /// Its number, from 0.
    pub id: u64,
    /// Its session, once open.
    pub session: Option<SessionId>,
    /// The sequence number of the last command in its session.
    pub sequence: u64,
    /// The number of its commands, with a session or with a key.
    commands: u64,
    /// Whether its next command gets an idempotency key.
    pub wants_key: bool,
    /// Whether its current operation has one.
    pub has_key: bool,
    /// The service that it uses.
    pub service: Service,
    /// What determines its next command.
    pub workload: Workload,
    /// Whether its reads may use leader leases.
    pub leases: bool,
    /// The number of remaining operations, including the current one.
    pub operations_left: u64,
    /// The current operation.
    pub pending: Option<PendingOperation>,
    /// The amounts that follow the current one in its batch, each with an idempotency key.
    pub further_commands: Vec<u64>,
    /// The node to which it sends requests.
    pub node: NodeId,
    /// Attempts of the current operation.
    pub attempts_of_operation: u32,
    /// Attempts of all operations. It identifies each attempt, so that late replies are ignored.
    pub attempts: u64,
    /// Its operations on the sum.
    pub history: Vec<Call>,
    /// Its operations on the chat or the counter service.
    pub logged_history: Vec<command_log::Call>,
    /// Its state as a client of the lock service.
    pub lock_client: LockClient,
}

/// An operation without a reply yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingOperation {
    /// When it started.
    pub invoked: Time,
    /// The kind of operation.
    pub operation: ClientOperation,
}

/// An operation of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientOperation {
    /// Open a session.
    OpenSession,
    /// Add this amount to the counter.
    Add(u64),
    /// Read the counter at this level.
    Read(ReadLevel),
    /// Send this encoded request to the chat or the counter service.
    Request(u64),
    /// Send a request to the lock service.
    Lock(LockRequest),
}

impl Client {
    /// Creates a client that runs this number of operations.
    pub fn new(id: u64, operations: u64, service: Service, leases: bool) -> Self {
        Client {
            id,
            service,
            workload: Workload::default(),
            session: None,
            sequence: 0,
            commands: 0,
            wants_key: false,
            has_key: false,
            leases,
            operations_left: operations,
            pending: None,
            further_commands: Vec::new(),
            node: NodeId(1),
            attempts_of_operation: 0,
            attempts: 0,
            history: Vec::new(),
            logged_history: Vec::new(),
            lock_client: LockClient::new(id),
        }
    }

    /// Starts the next operation. Returns false if none is left. `finishing` says whether all
    /// faults have ended.
    pub fn start_operation(&mut self, now: Time, random: &mut Random, finishing: bool) -> bool {
        self.has_key = false;
        let operation = match self.session {
            _ if self.operations_left == 0 => return false,
            None => ClientOperation::OpenSession,
            Some(_) if self.service == Service::Chat => {
                self.begin_command();
                let request = ChatRequest::draw(self.id, self.commands, self.workload, random);
                ClientOperation::Request(request.encode())
            }
            Some(_) if self.service == Service::Lock => {
                self.begin_command();
                ClientOperation::Lock(self.lock_client.next_request(
                    random,
                    finishing,
                    self.operations_left == 1,
                    self.workload.version,
                ))
            }
            Some(_) if random.below(4) == 0 => match random.below(2) {
                // Excluded: lease reads while clocks exceed the drift bound. They may be stale
                // then.
                0 if self.leases => ClientOperation::Read(ReadLevel::Lease),
                _ => ClientOperation::Read(ReadLevel::Linearizable),
            },
            Some(_) if self.service == Service::Counter => {
                self.begin_command();
                let version = self.workload.version;
                let request = CounterRequest::draw(self.id, self.commands, version, random);
                ClientOperation::Request(request.encode())
            }
            Some(_) => {
                self.begin_command();
                ClientOperation::Add(1 + random.below(9))
            }
        };
        self.pending = Some(PendingOperation { invoked: now, operation });
        self.attempts_of_operation = 0;
        true
    }

    /// The batch with the command of the current operation; `None` for a read.
    pub fn batch(&self, node: NodeId, incarnation: u64) -> Option<Bytes> {
        let command = match self.pending?.operation {
            ClientOperation::OpenSession => None,
            ClientOperation::Add(by) => Some(by),
            ClientOperation::Request(request) => Some(request),
            ClientOperation::Lock(request) => Some(request.encode()),
            ClientOperation::Read(_) => return None,
        };
        let encode =
            |command: u64| Bytes::from(postcard::to_stdvec(&command).expect("it is a number"));
        let operation: Operation = match command.map(encode) {
            None => Operation::Open,
            Some(command) if self.has_key => {
                // Excluded: a client that uses one key for two commands, which is rejected with or
                // without a fault. Other clients do use the same keys.
                let key = IdempotencyKey::new(&self.commands.to_string(), &command);
                Operation::RunOnce { key, command }
            }
            Some(command) => {
                Operation::Run { session: self.session?, sequence: self.sequence, command }
            }
        };
        // Excluded: batches with several commands, unless one can fail. The gateway builds those,
        // and is not simulated.
        let mut entries = vec![Entry { identity: 0, operation }];
        for command in self.further_commands.iter().copied().map(encode) {
            let name = format!("{}.{}", self.commands, entries.len());
            let key = IdempotencyKey::new(&name, &command);
            entries.push(Entry { identity: 0, operation: Operation::RunOnce { key, command } });
        }
        let commands = Commands {
            origin: Origin { node, incarnation, number: self.ticket() },
            identities: vec![self.identity()],
            entries,
        };
        Some(commands.encode())
    }

    /// The name in its certificate.
    pub fn identity(&self) -> String {
        let is_admin = (self.service, self.id) == (Service::Lock, ADMIN);
        format!("{}/{}", if is_admin { "admin" } else { "client" }, self.id)
    }

    /// Identifies the current attempt.
    pub fn ticket(&self) -> u64 {
        (self.id << 32) | self.attempts
    }

    /// Returns the index of the client and the number of the attempt in a ticket.
    pub fn parse_ticket(ticket: u64) -> (usize, u64) {
        ((ticket >> 32) as usize, ticket & 0xffff_ffff)
    }

    /// Completes the current operation with this reply.
    pub fn finish_operation(&mut self, now: Time, value: u64) {
        let Some(PendingOperation { invoked, operation }) = self.pending.take() else { return };
        let action = match operation {
            ClientOperation::OpenSession => return self.session = Some(SessionId(value)),
            ClientOperation::Add(by) => Action::Increment { by, became: Some(value) },
            ClientOperation::Read(_) if self.service == Service::Counter => {
                return self.record_logged((invoked, now), None, value);
            }
            ClientOperation::Read(_) => Action::Read(value),
            ClientOperation::Request(request) => {
                return self.record_logged((invoked, now), Some(request), value);
            }
            ClientOperation::Lock(request) => {
                self.lock_client.on_reply((invoked, now), request, LockReply::decode(value));
                // A client does not stop while it holds or waits for a lock.
                self.operations_left =
                    (self.operations_left - 1).max(u64::from(!self.lock_client.is_idle()));
                return;
            }
        };
        self.operations_left -= 1;
        self.history.push(Call { invoked: invoked.0, answered: Some(now.0), action });
    }

    /// The amounts in the current batch, if it adds to the sum.
    pub fn additions(&self) -> Option<Vec<u64>> {
        let ClientOperation::Add(first) = self.pending?.operation else { return None };
        Some([&[first], self.further_commands.as_slice()].concat())
    }

    /// Completes that batch. `sums` has each amount that was not dropped, with its reply.
    pub fn finish_additions(&mut self, now: Time, sums: &[(u64, u64)]) {
        let Some(PendingOperation { invoked, .. }) = self.pending.take() else { return };
        self.further_commands.clear();
        self.operations_left -= 1;
        for &(by, sum) in sums {
            let action = Action::Increment { by, became: Some(sum) };
            self.history.push(Call { invoked: invoked.0, answered: Some(now.0), action });
        }
    }

    fn begin_command(&mut self) {
        self.commands += 1;
        self.has_key = std::mem::take(&mut self.wants_key);
        self.sequence += u64::from(!self.has_key);
    }

    fn record_logged(&mut self, (invoked, now): (Time, Time), command: Option<u64>, result: u64) {
        self.operations_left -= 1;
        let call = command_log::Call { invoked: invoked.0, answered: now.0, command, result };
        self.logged_history.push(call);
    }
}
