//! The refusal of a command or a query.

use std::cell::RefCell;
use std::error::Error;
use std::{fmt, io};

use paxos_core::Encoding;
use paxos_core::internal::{ActorTable, marks};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Why a service refuses a command or a query. The client gets the text as
/// [`ClientError::RefusedByService`](paxos_net::ClientError::RefusedByService), over HTTP with
/// status 409. `?` makes a refusal of any error.
///
/// Every node must refuse the same commands with the same text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceRefusal {
    reason: String,
    /// The encoded reply of an actor, if this refusal only makes its store roll back.
    reply: Option<Box<[u8]>>,
}

/// A refusal within an [`io::Error`]. One type cannot be an [`Error`] and also convert from all.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct WrappedRefusal(ServiceRefusal);

thread_local! {
    /// The hook that this thread runs for a replica, and its refusal. A store cannot return that
    /// refusal, because an error of its hook stops the node.
    static HOOK: RefCell<Option<(&'static str, Option<ServiceRefusal>)>> =
        const { RefCell::new(None) };
}

impl ServiceRefusal {
    /// A refusal with this text, shortened to 1,000 characters.
    pub fn new(reason: impl fmt::Display) -> Self {
        ServiceRefusal { reason: marks::printable(reason), reply: None }
    }

    /// A store rolls back after a refusal. So a reply of an actor that is an `Err` passes through
    /// the store as a refusal, until [`Self::into_error_reply`] gives it back.
    ///
    /// # Errors
    /// For such a reply.
    #[doc(hidden)]
    pub fn unless_error_reply<R: Serialize + 'static>(
        actor: Option<&ActorTable>,
        reply: R,
    ) -> Result<R, Self> {
        let Some(error) = actor.and_then(|actor| (actor.error_in)(&reply)) else {
            return Ok(reply);
        };
        let reply = Encoding::SelfDescribing.encode(&reply).ok().map(Vec::into_boxed_slice);
        Err(ServiceRefusal { reply, ..Self::new(error.text) })
    }

    /// The reply that [`Self::unless_error_reply`] has made this refusal of.
    ///
    /// # Errors
    /// Any other refusal.
    #[doc(hidden)]
    pub fn into_error_reply<R: DeserializeOwned>(self) -> Result<R, Self> {
        self.reply.as_ref().and_then(|reply| Encoding::decode_known(reply).ok()).ok_or(self)
    }

    /// The error that stops a node, because it could not convert its data to version `to`.
    #[doc(hidden)]
    pub fn of_upgrade(&self, to: u32) -> io::Error {
        io::Error::other(format!(
            "the service could not convert its data to version {to}: {self}. Nothing is lost: \
             correct the service, and start the nodes again"
        ))
    }

    /// The result of a hook. It has no client, so its refusal goes to the log. If `hook` is the
    /// name of the calling method, such as `on_timer`, repeated refusals become a health finding.
    #[doc(hidden)]
    pub fn logged<T: Default>(hook: &str, result: Result<T, Self>) -> T {
        result.unwrap_or_else(|reason| {
            HOOK.with_borrow_mut(|running| match running {
                Some((name, refusal @ None)) if *name == hook => *refusal = Some(reason),
                _ => reason.log(hook),
            });
            T::default()
        })
    }

    /// The refusal that this error was made from, if any.
    #[doc(hidden)]
    pub fn within(error: &io::Error) -> Option<&Self> {
        Some(&error.get_ref()?.downcast_ref::<WrappedRefusal>()?.0)
    }

    /// Runs a hook, and returns the refusal that it passes to [`Self::logged`].
    pub(super) fn capture<T>(hook: &'static str, run: impl FnOnce() -> T) -> (T, Option<Self>) {
        let outer = HOOK.replace(Some((hook, None)));
        let result = run();
        (result, HOOK.replace(outer).and_then(|(_, refusal)| refusal))
    }

    pub(super) fn log(&self, hook: &str) {
        tracing::warn!(reason = %self, "`{hook}` failed");
    }
}

impl fmt::Display for ServiceRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

impl<E: Error> From<E> for ServiceRefusal {
    fn from(error: E) -> Self {
        ServiceRefusal::new(error)
    }
}

impl From<ServiceRefusal> for io::Error {
    fn from(refusal: ServiceRefusal) -> Self {
        io::Error::other(WrappedRefusal(refusal))
    }
}
