//! The arguments of the rule for access: see [`StateMachine::allows`](crate::StateMachine::allows).

use crate::service::events::TopicFilter;

/// What a caller asks for. A rule should deny the kinds that it does not know.
#[derive(Debug)]
#[non_exhaustive]
pub enum Access<'a, C, Q> {
    /// To run this command.
    Command(&'a C),
    /// To get the answer to this query.
    Query(&'a Q),
    /// To watch a topic or a prefix. Under an allowed prefix, the rule also decides the exact topic
    /// of each event, and the watcher receives only the allowed ones.
    Watch(&'a TopicFilter),
}

/// The caller of a command, a query or a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AccessContext<'a> {
    /// `client/NAME`, `admin/NAME` or `peer/ID` from a certificate, `user/NAME` if the program has
    /// authenticated an HTTP request, `http` for any other such request, and `app` for the program.
    pub identity: &'a str,
    /// The version of the service that the cluster runs in this state.
    pub version: u32,
}

impl<'a> AccessContext<'a> {
    /// A caller in this version of the service.
    #[inline]
    pub fn new(identity: &'a str, version: u32) -> Self {
        AccessContext { identity, version }
    }

    /// Whether the caller has the certificate of an admin.
    pub fn is_admin(&self) -> bool {
        self.identity.starts_with("admin/")
    }

    /// The name under which the program has authenticated the caller, if it has.
    pub fn user(&self) -> Option<&'a str> {
        self.identity.strip_prefix("user/")
    }
}

impl<C, Q> Clone for Access<'_, C, Q> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<C, Q> Copy for Access<'_, C, Q> {}
