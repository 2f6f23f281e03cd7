//! Combines waiting commands into proposals, if the service and the log accept them.

use std::sync::Arc;
use std::time::Duration;

use paxos_core::internal::{BATCH_MAX, Commands, Entry, Origin, PendingOrder, detach_memos};
use paxos_core::service::batch::COMMAND_MAX;
use paxos_core::{Proposal, Rejection, Time};
use paxos_net::internal::Call;
use paxos_net::protocol::Refused;

use super::condition::GatewayCondition;
use crate::actors::gateway::fair_queue::FairQueue;
use crate::actors::gateway::pending::Pending;
use crate::actors::state::StoreRules;
use crate::log::known_commands::KnownCommands;
use crate::runtime::admission::LogCapacity;

/// What an identity counts in a batch besides its text. Each command may have another one.
const NAME_BYTES: usize = 8;

/// What a gateway must know about the service of its node.
#[derive(Debug)]
pub(crate) struct ServiceRules {
    /// Checks that every replica can apply an encoded command in a version of the service. A chosen
    /// command that cannot be decoded would stop them all.
    pub(crate) check_command: fn(&[u8], u32) -> Result<(), Rejection>,
    /// During an upgrade, the gateway refuses the commands that the earlier program lacks.
    pub(crate) known_commands: KnownCommands,
    pub(crate) store: StoreRules,
}

/// Decides what this node may propose while it leads.
#[derive(Debug)]
pub(super) struct ProposalBuilder {
    batch_bytes: usize,
    rules: ServiceRules,
    /// Since when the disk of this node has been full.
    full_since: Option<Time>,
    /// How long commands wait for another leader while the disk is full.
    full_timeout: Duration,
}

impl ProposalBuilder {
    pub(super) fn new(batch_bytes: usize, leader_timeout: Duration, rules: ServiceRules) -> Self {
        ProposalBuilder {
            batch_bytes,
            rules,
            full_since: None,
            // Long enough for a leadership transfer, but shorter than the timeout of a relay. After
            // a relay is repeated, a refusal would no longer be certain.
            full_timeout: leader_timeout.saturating_mul(3) / 2,
        }
    }

    /// Decodes a command when it arrives, on every node. If that ends the process, it ends the node
    /// that the client has called and can count, not one leader after the other. Only the leader
    /// refuses a command, because it may know a newer version.
    pub(super) fn check_on_arrival(&self, pending: &mut Pending, condition: &GatewayCondition) {
        pending.is_checked = command_of(&pending.call)
            .is_some_and(|command| self.decode(command, false, condition).is_ok());
    }

    fn decode(
        &self,
        command: &[u8],
        is_checked: bool,
        condition: &GatewayCondition,
    ) -> Result<(), Rejection> {
        if PendingOrder::is_in(command) {
            let is_valid = condition.has_pending_entries && PendingOrder::decode(command).is_some();
            return if is_valid { Ok(()) } else { Err(Rejection::NotACommand) };
        }
        let version = condition.service_version;
        if let Some(accepted) = condition.encodings {
            accepted.check(command, version)?;
        }
        if is_checked {
            return Ok(());
        }
        (self.rules.check_command)(command, version)?;
        self.rules.known_commands.check(command, version)
    }

    fn check(&self, pending: &Pending, condition: &GatewayCondition) -> Result<(), Refused> {
        let Some(command) = command_of(&pending.call) else { return Ok(()) };
        self.decode(command, pending.is_checked, condition).map_err(Refused::Rejected)?;
        let refusal = if condition.is_database_short {
            Refused::NoSpace
        } else if condition.is_pending_full {
            Refused::PendingFull
        } else {
            return Ok(());
        };
        // Deliveries and operators make room with their orders.
        let adds_data = !PendingOrder::is_in(command) && (self.rules.store.adds_data)(command);
        if adds_data { Err(refusal) } else { Ok(()) }
    }

    pub(super) fn on_log_capacity(&mut self, now: Time, log_capacity: LogCapacity) {
        match log_capacity {
            LogCapacity::Short | LogCapacity::Full => {
                self.full_since.get_or_insert(now);
            }
            LogCapacity::Open | LogCapacity::Stalled => self.full_since = None,
        }
    }

    /// Whether the disk is full, and no other node has become leader in time.
    pub(super) fn is_out_of_space(&self, now: Time) -> bool {
        self.full_since.is_some_and(|since| since.after(self.full_timeout) <= now)
    }

    /// Takes the next proposal from the waiting requests, and returns it with the requests that it
    /// contains. A batch has up to `batch_bytes` bytes, or one larger command. A membership
    /// change is proposed alone. Returns `None` if nothing waits.
    ///
    /// A batch of large commands has `growth` times as many bytes.
    /// Requests with a command that fails the check go to `rejected` instead.
    pub(super) fn gather(
        &self,
        waiting: &mut FairQueue,
        growth: usize,
        origin: Origin,
        condition: &GatewayCondition,
        rejected: &mut Vec<(Pending, Refused)>,
    ) -> Option<(Proposal, Vec<Option<Pending>>)> {
        let bytes_max = |next: &Pending| {
            if growth > 1 && next.is_large_command() {
                self.batch_bytes.saturating_mul(growth).min(COMMAND_MAX)
            } else {
                self.batch_bytes
            }
        };
        let mut size = BatchSize::default();
        let fits = |next: &Pending| {
            matches!(next.call, Call::Operate(_)) && size.add(next, bytes_max(next))
        };
        if let Some(all) = waiting.take_all(fits) {
            let mut pending: Vec<_> = all.into_iter().map(Some).collect();
            pending.retain_mut(|place| {
                if let Some(Err(why)) = place.as_ref().map(|next| self.check(next, condition)) {
                    rejected.extend(place.take().map(|next| (next, why)));
                }
                place.is_some()
            });
            return (!pending.is_empty()).then(|| (encode(origin, &pending), pending));
        }
        if let Some(change) = waiting.front()?.change(origin) {
            return Some((Proposal::Reconfigure(Box::new(change)), vec![waiting.pop_front()]));
        }
        let mut pending = Vec::new();
        let mut size = BatchSize::default();
        while let Some(next @ Pending { call: Call::Operate(_), .. }) = waiting.front() {
            if let Err(why) = self.check(next, condition) {
                rejected.extend(waiting.pop_front().map(|pending| (pending, why)));
                continue;
            }
            if !size.add(next, bytes_max(next)) && !pending.is_empty() {
                break;
            }
            pending.push(waiting.pop_front());
        }
        if pending.is_empty() {
            // All were rejected. Only a membership change can follow them.
            return self.gather(waiting, growth, origin, condition, rejected);
        }
        Some((encode(origin, &pending), pending))
    }
}

/// The size of a batch in bytes.
#[derive(Default)]
struct BatchSize {
    commands: usize,
    names: usize,
}

impl BatchSize {
    /// Adds a command, and returns whether the batch is still within its limits.
    fn add(&mut self, pending: &Pending, batch_bytes: usize) -> bool {
        self.commands += pending.call.size();
        self.names += pending.identity.len() + NAME_BYTES;
        self.commands <= batch_bytes && self.commands + self.names <= BATCH_MAX
    }
}

fn command_of(call: &Call) -> Option<&[u8]> {
    let Call::Operate(operation) = call else { return None };
    operation.command().map(|command| &command[..])
}

fn encode(origin: Origin, pending: &[Option<Pending>]) -> Proposal {
    let mut identities = Vec::new();
    let mut entries = Vec::with_capacity(pending.len());
    entries.extend(pending.iter().flatten().filter_map(|pending| {
        let Call::Operate(operation) = &pending.call else { return None };
        let identity = identity_index(&mut identities, &pending.identity);
        Some(Entry { identity, operation: operation.borrowed() })
    }));
    let identities = identities.iter().map(ToString::to_string).collect();
    let mut commands = Commands { origin, identities, entries };
    detach_memos(&mut commands);
    Proposal::Commands(commands.encode())
}

fn identity_index(identities: &mut Vec<Arc<str>>, identity: &Arc<str>) -> u32 {
    let found = identities.iter().position(|known| known == identity);
    found.unwrap_or_else(|| {
        identities.push(identity.clone());
        identities.len() - 1
    }) as u32
}
