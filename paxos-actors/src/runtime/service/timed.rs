//! Measures the calls into a service, and logs slow ones.

use std::any::type_name;
use std::time::Duration;

use paxos_core::internal::MethodKind;
use paxos_core::{
    Access, AccessContext, Context, SessionId, StateMachine, Time, forward_state_machine,
};
use serde::{Deserialize, Serialize};

use super::current_call::ServiceCall;
use super::panics;
use crate::database::Database;
use crate::methods::meter::{MeteredCall, MethodOutcome};
use crate::runtime::system::coarse_time;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::timed";

/// A call into the service that takes at least this long is logged as a warning, because all later
/// commands and queries have to wait for it.
pub const SLOW: Duration = Duration::from_millis(100);

/// A service with measured calls. Its commands, queries and snapshots are those of the inner
/// service.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(transparent, bound = "")]
pub struct Timed<S: StateMachine>(S);

impl<S: StateMachine> StateMachine for Timed<S> {
    forward_state_machine! {
        self.0: S,
        except try_apply, try_query_for, allows, allows_command,
        next_deadline, on_timer, on_session_end, on_leader_change, on_upgrade
    }

    fn try_apply(&mut self, context: &mut Context<'_>, command: S::Command) -> Option<S::Reply> {
        let call = MeteredCall::begin(MethodKind::Command, &command);
        let name = || format!("command {}", name_of::<S::Command>(&call));
        let reply = measured(|| self.0.try_apply(context, command), name);
        call.end(MethodOutcome::of::<S, _>(reply.as_ref()));
        self.note_failure();
        reply
    }

    fn try_query_for(
        &self,
        caller: AccessContext<'_>,
        now: Time,
        query: S::Query,
    ) -> Option<S::Answer> {
        let call = MeteredCall::begin(MethodKind::Query, &query);
        let name = || format!("query {}", name_of::<S::Query>(&call));
        let answer = measured(|| self.0.try_query_for(caller, now, query), name);
        call.end(MethodOutcome::of::<S, _>(answer.as_ref()));
        answer
    }

    fn allows(&self, caller: AccessContext<'_>, access: Access<'_, S::Command, S::Query>) -> bool {
        let is_allowed = self.0.allows(caller, access);
        if !is_allowed && let Access::Query(query) = access {
            MeteredCall::begin(MethodKind::Query, query).end(MethodOutcome::Denied);
        }
        is_allowed
    }

    fn allows_command(&mut self, context: &Context<'_>, command: &S::Command) -> bool {
        panics::begin(ServiceCall::Command(context.index));
        let is_allowed = self.0.allows_command(context, command);
        if !is_allowed {
            MeteredCall::begin(MethodKind::Command, command).end(MethodOutcome::Denied);
            self.note_failure();
        }
        is_allowed
    }

    fn next_deadline(&self) -> Option<Time> {
        panics::begin(ServiceCall::Hook("next_deadline"));
        self.0.next_deadline()
    }

    fn on_timer(&mut self, context: &mut Context<'_>) {
        self.hook("on_timer", |service| service.on_timer(context));
    }

    fn on_session_end(&mut self, context: &mut Context<'_>, session: SessionId) {
        self.hook("on_session_end", |service| service.on_session_end(context, session));
    }

    fn on_leader_change(&mut self, context: &mut Context<'_>) {
        self.hook("on_leader_change", |service| service.on_leader_change(context));
    }

    fn on_upgrade(&mut self, context: &mut Context<'_>, to: u32) {
        self.hook("on_upgrade", |service| service.on_upgrade(context, to));
    }
}

impl<S: StateMachine> Timed<S> {
    fn hook(&mut self, name: &'static str, run: impl FnOnce(&mut S)) {
        panics::begin(ServiceCall::Hook(name));
        measured(|| run(&mut self.0), || format!("call {}::{name}", type_name::<S>()));
        self.note_failure();
    }

    /// The rest of a slot runs after a database has failed, but its error names the first call.
    fn note_failure(&mut self) {
        let database = self.0.external_state().and_then(|state| state.downcast_ref::<Database>());
        if let Some(error) = database.and_then(Database::error) {
            panics::keep_call(error);
        }
    }
}

fn measured<T>(run: impl FnOnce() -> T, name: impl FnOnce() -> String) -> T {
    let begun = coarse_time();
    let done = run();
    let took = coarse_time().saturating_sub(begun);
    if took >= SLOW {
        let name = name();
        let took_ms = took.as_millis() as u64;
        tracing::warn!(
            target: LOG_TARGET,
            took_ms,
            "slow {name}: later commands and queries of this node waited for it"
        );
    }
    done
}

/// The name of the type `T`, and of the variant if there is one.
fn name_of<T>(call: &MeteredCall) -> String {
    match call.variant {
        Some(variant) => format!("{}::{}", type_name::<T>(), variant.name),
        None => type_name::<T>().to_owned(),
    }
}
