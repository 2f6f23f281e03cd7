//! Makes a state machine of a service with a database.

use std::any::Any;
use std::cell::RefCell;
use std::fmt;
use std::io;
use std::marker::PhantomData;

use bytes::Bytes;
use paxos_core::internal::{
    ActorTable, MethodKind, check_query_version, decode_new_request, decode_request, encode_answer,
    marks,
};
use paxos_core::{
    Access, AccessContext, Context, Encoding, RestoreError, SessionId, StateMachine, Time,
};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::handle::{AnyReader, Database, Opened, Opener, TypedCalls};
use super::reader::{DatabaseReader, DeniedQuery};
use super::refusal::ServiceRefusal;
use super::scratch::ScratchSpace;
use super::state_machine::DiskStateMachine;
use crate::methods::meter::{MeteredCall, MethodOutcome};

/// A [`DiskStateMachine`] as a [`StateMachine`], for nodes, clients, programs and the test kit:
/// `Node::<OnDisk<Store>>`, `ClientOf::<OnDisk<Store>>`.
///
/// Outside of a node, it uses the default configuration and temporary storage, and panics if the
/// database fails. Another state machine cannot wrap it.
pub struct OnDisk<D> {
    database: RefCell<Database>,
    service: PhantomData<D>,
}

impl<D: DiskStateMachine> OnDisk<D> {
    /// Reads the database, for example in an invariant of a test.
    ///
    /// # Panics
    /// If the database cannot be opened.
    pub fn inspect<T>(&self, read: impl FnOnce(&D) -> T) -> T {
        self.read(|database| Ok(read(database))).expect("the database has not failed")
    }

    fn read<T>(&self, call: impl FnOnce(&D) -> io::Result<T>) -> Option<T> {
        self.database.borrow_mut().call(|database| call(database))
    }

    fn change<T>(&mut self, call: impl FnOnce(&mut D) -> io::Result<T>) -> Option<T> {
        self.database.get_mut().call(call)
    }

    fn hook<T>(&self, name: &'static str, call: impl FnOnce(&mut D) -> io::Result<T>) -> Option<T> {
        self.database.borrow_mut().hook(name, call)
    }

    fn reader(database: &mut Database) -> Option<AnyReader> {
        let reader = database.typed::<D>().ok()?.reader()?;
        let has_rule = reader.has_rule;
        let mut encoded = DatabaseReader::new(reader.limits, move |context, bytes: Bytes| {
            let query = decode_new_request::<Self, D::Query>(&bytes).and_then(|query| {
                check_query_version::<Self>(&query, context.version).map(|()| query)
            });
            let query = match query {
                Ok(query) => query,
                Err(rejection) => return Ok(Err(rejection)),
            };
            let call = MeteredCall::begin(MethodKind::Query, &query);
            let answer = reader.answer(context, query);
            match &answer {
                Ok(answer) => call.end(MethodOutcome::of::<Self, _>(Some(answer))),
                Err(error) if DeniedQuery::is_in(error) => call.end(MethodOutcome::Denied),
                Err(error) if ServiceRefusal::within(error).is_some() => {
                    call.end(MethodOutcome::Refused);
                }
                // The client repeats the query, or the node stops.
                Err(_) => {}
            }
            Ok(Ok(encode_answer::<Self>(&answer?, &bytes).into()))
        });
        encoded.has_rule = has_rule;
        Some(encoded)
    }

    fn adds_data(command: &[u8]) -> bool {
        decode_request::<Self, D::Command>(command).is_ok_and(|command| D::adds_data(&command))
    }

    fn open_scratch(space: &mut ScratchSpace) -> io::Result<Opened> {
        let (database, position) = D::open_scratch(space)?;
        Ok((Box::new(database), position))
    }

    /// For the callers that cannot take a refusal.
    fn unless_refused<T>(&self, result: Option<T>) -> T {
        result.unwrap_or_else(|| match self.take_refusal() {
            Some(reason) => panic!("the service has refused the call: {reason}"),
            None => panic!("a node calls `try_apply` and `try_query_for`"),
        })
    }
}

impl<D: DiskStateMachine> StateMachine for OnDisk<D> {
    const NAME: &'static str = D::NAME;
    const VERSION: u32 = D::VERSION;
    const ENCODING: Encoding = D::ENCODING;
    const ACTOR: Option<&'static ActorTable> = D::ACTOR;
    const HAS_PLAIN_FILES: bool = D::HAS_PLAIN_FILES;
    const DIGESTS_ALL_WRITES: bool = D::DIGESTS_ALL_WRITES;
    const DIGEST_VERSION: u32 = D::DIGEST_VERSION;
    type Command = D::Command;
    type Reply = D::Reply;
    type Query = D::Query;
    type Answer = D::Answer;

    fn introduced_in(command: &D::Command) -> u32 {
        D::introduced_in(command)
    }

    fn apply(&mut self, context: &mut Context<'_>, command: D::Command) -> D::Reply {
        let reply = self.try_apply(context, command);
        self.unless_refused(reply)
    }

    fn try_apply(&mut self, context: &mut Context<'_>, command: D::Command) -> Option<D::Reply> {
        self.database.get_mut().request(|database: &mut D| database.apply(context, command))
    }

    fn query(&self, query: D::Query) -> D::Answer {
        let answer = self.database.borrow_mut().request(|database: &mut D| database.query(query));
        self.unless_refused(answer)
    }

    fn query_at(&self, now: Time, query: D::Query) -> D::Answer {
        self.unless_refused(self.try_query_at(now, query))
    }

    fn try_query_at(&self, now: Time, query: D::Query) -> Option<D::Answer> {
        self.database.borrow_mut().request(|database: &mut D| database.query_at(now, query))
    }

    fn query_for(&self, caller: AccessContext<'_>, now: Time, query: D::Query) -> D::Answer {
        self.unless_refused(self.try_query_for(caller, now, query))
    }

    fn try_query_for(
        &self,
        caller: AccessContext<'_>,
        now: Time,
        query: D::Query,
    ) -> Option<D::Answer> {
        self.database
            .borrow_mut()
            .request(|database: &mut D| database.query_for(caller, now, query))
    }

    fn allows(&self, caller: AccessContext<'_>, access: Access<'_, D::Command, D::Query>) -> bool {
        self.read(|database| database.allows(caller, access)).unwrap_or(false)
    }

    fn read_gauges(&self) -> Vec<f64> {
        if Self::ACTOR.is_none_or(|actor| actor.gauges.is_empty()) {
            return Vec::new();
        }
        self.read(D::read_gauges).unwrap_or_default()
    }

    fn take_refusal(&self) -> Option<String> {
        Some(self.database.borrow_mut().take_refusal()?.to_string())
    }

    fn next_deadline(&self) -> Option<Time> {
        self.hook("next_deadline", |database| database.next_deadline())?
    }

    fn on_timer(&mut self, context: &mut Context<'_>) {
        self.hook("on_timer", |database| database.on_timer(context));
    }

    fn on_session_end(&mut self, context: &mut Context<'_>, session: SessionId) {
        self.hook("on_session_end", |database| database.on_session_end(context, session));
    }

    fn on_leader_change(&mut self, context: &mut Context<'_>) {
        self.hook("on_leader_change", |database| database.on_leader_change(context));
    }

    fn on_upgrade(&mut self, context: &mut Context<'_>, to: u32) {
        self.change(|database| database.on_upgrade(context, to));
    }

    fn on_restore(&mut self, first_number: u64) {
        self.database.get_mut().on_restore(first_number);
    }

    fn snapshot(&self, version: u32) -> Vec<u8> {
        self.database.borrow_mut().snapshot(version).unwrap_or_else(marks::failure)
    }

    fn restore(snapshot: &[u8], version: u32) -> Result<Self, RestoreError> {
        if let Some(reason) = marks::failure_in(snapshot) {
            return Err(RestoreError(reason.to_owned()));
        }
        let mut state = Self::default();
        let restored = state.database.get_mut().restore(snapshot, version);
        restored.map(|()| state).map_err(|error| RestoreError(error.to_string()))
    }

    fn has_default_snapshots() -> bool {
        false
    }

    fn external_state(&mut self) -> Option<&mut dyn Any> {
        Some(self.database.get_mut())
    }
}

impl<D: DiskStateMachine> Default for OnDisk<D> {
    fn default() -> Self {
        let typed = TypedCalls {
            reader: Self::reader,
            adds_data: Self::adds_data,
            open_scratch: Self::open_scratch,
        };
        let database = Database::new(Opener::new::<D>(D::Config::default()), typed);
        OnDisk { database: RefCell::new(database), service: PhantomData }
    }
}

/// The bytes of its snapshot. The test kit compares them.
impl<D: DiskStateMachine> Serialize for OnDisk<D> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.snapshot(D::VERSION))
    }
}

impl<'de, D: DiskStateMachine> Deserialize<'de> for OnDisk<D> {
    fn deserialize<F: Deserializer<'de>>(deserializer: F) -> Result<Self, F::Error> {
        Self::restore(&Bytes::deserialize(deserializer)?, D::VERSION).map_err(F::Error::custom)
    }
}

impl<D: DiskStateMachine> fmt::Debug for OnDisk<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the database of {}", D::NAME)
    }
}
