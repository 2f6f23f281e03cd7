//! Replays a batch of release 24bdc03 by the rules of that release.

use crate::base::ids::Slot;
use crate::encoding::Encoding;
use crate::legacy::migrated::{MigratedBatch, MigratedOperation};
use crate::protocol::value::Batch;
use crate::service::batch::{Undecodable, decode};
use crate::service::replica::{Applied, Replica};
use crate::service::sessions::Admission;
use crate::service::state_machine::{Context, StateMachine};

impl<S: StateMachine> Replica<S> {
    /// The result has no outcomes: the gateway that waited for them has stopped.
    pub(crate) fn run_migrated(
        &mut self,
        slot: Slot,
        batch: &Batch,
        migrated: &MigratedBatch,
    ) -> Result<Applied, Undecodable> {
        let decoded = migrated.operations.iter().map(|(identity, operation)| {
            let command = match operation {
                MigratedOperation::Run { command: Some(bytes), .. } => Some(decode(bytes)?),
                _ => None,
            };
            Some((migrated.identities.get(*identity as usize)?, operation, command))
        });
        let decoded = decoded.collect::<Option<Vec<_>>>().ok_or(Undecodable { slot })?;
        let mut events = Vec::new();
        let mut context = self.context(slot, "", &mut events);
        context.migrated = true;
        self.advance_time(context, batch);
        for (index, (identity, operation, command)) in (0..).zip(decoded) {
            let mut context = self.context(slot, identity, &mut events);
            context.index = index;
            context.migrated = true;
            self.run_migrated_operation(&mut context, operation, command);
        }
        Ok(Applied { events, ..Applied::default() })
    }

    fn run_migrated_operation(
        &mut self,
        context: &mut Context<'_>,
        operation: &MigratedOperation,
        command: Option<S::Command>,
    ) {
        let Context { slot, time, identity, .. } = *context;
        match *operation {
            MigratedOperation::Open => {
                let max = self.configurations.at(slot).sessions.max;
                for session in self.sessions.make_room_by_age(max) {
                    self.machine.on_session_end(context, session);
                }
                self.sessions.open(time, identity);
            }
            MigratedOperation::Run { session, sequence, hash, .. } => {
                // A rejected command also counts as a use of its session.
                let is_same = |last| last == hash;
                let admission =
                    self.sessions.admit_by_hash(time, session, identity, sequence, is_same);
                if let (Ok(Admission::Run { key }), Some(command)) = (admission, command) {
                    context.session = session;
                    let reply = self.execute(context, Encoding::Compact, command);
                    self.sessions.keep_by_hash(key, sequence, hash, &reply);
                }
            }
            MigratedOperation::Close { session } => {
                if self.sessions.close(session, identity).is_ok() {
                    self.machine.on_session_end(context, session);
                }
            }
        }
    }
}
