//! The error of a method of an actor with a store.

use std::any::Any;
use std::error::Error;

use super::refusal::ServiceRefusal;

/// Ends a method of an actor with a store, and undoes all that it has written and published.
///
/// A method returns `Result<T, Rollback<E>>`, and its caller gets the same `Result<T, E>` as from
/// an actor in memory. `?` on any other error, such as one of SQLite, gives the caller a
/// [`ServiceRefusal`] with its text.
#[derive(Debug)]
pub struct Rollback<E>(Result<E, ServiceRefusal>);

/// What a method of an actor with a store returns.
#[diagnostic::on_unimplemented(
    message = "a method of an actor with a store cannot return `{Self}`",
    note = "with an error of your own, return `Result<T, Rollback<E>>`",
    note = "otherwise return `Result<T, ServiceRefusal>`"
)]
pub trait StoreResult {
    /// What the caller gets.
    type Output;

    /// # Errors
    /// A refusal that has only a text.
    fn into_output(self) -> Result<Self::Output, ServiceRefusal>;
}

impl<E> Rollback<E> {
    /// The caller gets `Err(error)`.
    pub fn with(error: E) -> Self {
        Rollback(Ok(error))
    }
}

/// An error of the type `E` keeps its type, as with [`Rollback::with`].
impl<E: 'static, F: Error + 'static> From<F> for Rollback<E> {
    fn from(error: F) -> Self {
        let text = ServiceRefusal::new(&error);
        let error: Box<dyn Any> = Box::new(error);
        Rollback(error.downcast().map(|own| *own).map_err(|_| text))
    }
}

impl<E> From<ServiceRefusal> for Rollback<E> {
    fn from(refusal: ServiceRefusal) -> Self {
        Rollback(Err(refusal))
    }
}

#[diagnostic::do_not_recommend]
impl<T, E> StoreResult for Result<T, Rollback<E>> {
    type Output = Result<T, E>;

    fn into_output(self) -> Result<Result<T, E>, ServiceRefusal> {
        match self {
            Ok(value) => Ok(Ok(value)),
            Err(Rollback(error)) => error.map(Err),
        }
    }
}

#[diagnostic::do_not_recommend]
impl<T> StoreResult for Result<T, ServiceRefusal> {
    type Output = T;

    fn into_output(self) -> Self {
        self
    }
}
