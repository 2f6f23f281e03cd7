//! The messages of an actor.

use serde::Serialize;

use crate::encoding::enum_variant::EnumVariant;
use crate::service::state_machine::StateMachine;

/// A call of one method of the actor `S`, with its arguments. `#[actor]` defines such a struct for
/// each method in the module `calls`, and clients take it in `send`.
// The actor is a parameter and no associated type, because the macro cannot see whether it is
// private. With a private parameter, the `impl` may name private results.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no message of `{S}`",
    note = "send a struct from the module `calls` that `#[actor]` has defined beside its `impl`",
    note = "an actor with a store is named as `OnDisk<KvStore<..>>` or `OnDisk<SqlStore<..>>`"
)]
pub trait ActorMessage<S: StateMachine>: Sized {
    /// What the method returns.
    type Output;

    #[doc(hidden)]
    fn into_request(self) -> ActorRequest<S>;

    /// `None` if the response belongs to another method.
    #[doc(hidden)]
    fn output_in(response: ActorResponse<S>) -> Option<Self::Output>;
}

/// A message as the trait of its service takes it.
pub enum ActorRequest<S: StateMachine> {
    /// It goes through the log.
    Command(S::Command),
    /// It only reads.
    Query(S::Query),
}

/// The result of an [`ActorRequest`].
pub enum ActorResponse<S: StateMachine> {
    /// The reply to a command.
    Command(S::Reply),
    /// The answer to a query.
    Query(S::Answer),
}

/// Whether a reply or an answer is an `Err`. An actor has it within the variant of its method.
#[inline]
pub fn is_error<S: StateMachine, R: Serialize + 'static>(result: &R) -> bool {
    match const { S::ACTOR } {
        Some(actor) => actor.is_error(result),
        None => EnumVariant::of(result).is_some_and(|variant| variant.name == "Err"),
    }
}
