//! Lets a service that wraps another one forward the items of
//! [`StateMachine`](crate::StateMachine).

/// Implements the items of [`StateMachine`](crate::StateMachine) by those of an inner service.
///
/// Call it within the `impl` of a wrapper, with the field and the type of the inner service. After
/// `except`, name the items that the wrapper implements itself. The macro forwards all others,
/// including the hidden ones and those that later releases add.
///
/// ```
/// use paxos_core::{Access, AccessContext, StateMachine, forward_state_machine};
/// use serde::{Deserialize, Serialize};
///
/// /// The service `S`, which only admins may call.
/// #[derive(Default, Serialize, Deserialize)]
/// #[serde(transparent)]
/// struct ForAdmins<S>(S);
///
/// impl<S: StateMachine> StateMachine for ForAdmins<S> {
///     forward_state_machine!(self.0: S, except allows);
///
///     fn allows(&self, by: AccessContext<'_>, access: Access<'_, S::Command, S::Query>) -> bool {
///         by.is_admin() && self.0.allows(by, access)
///     }
/// }
/// ```
///
/// # Exceptions
///
/// An item that is named after `except` and not implemented has the default of the trait. An item
/// that is implemented and not named is defined twice, which does not compile. Neither does an
/// unknown name:
///
/// ```compile_fail
/// # use paxos_core::{StateMachine, forward_state_machine};
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct WithoutTimers<S>(S);
/// impl<S: StateMachine> StateMachine for WithoutTimers<S> {
///     forward_state_machine!(self.0: S, except next_daedline);
/// }
/// ```
///
/// Some items have further rules:
///
/// - A node answers each query with `query_for`. So a wrapper with its own `query` or `query_at`
///   must name `query_for` too, or it does not compile. It should implement `query_for`, because
///   the default never reaches the `query_for` of the inner service.
/// - `snapshot` and `restore` can be forwarded only by a tuple struct with one field, which serde
///   must encode as that field. A wrapper with further fields names both. Their defaults encode the
///   whole wrapper with serde, without the `snapshot` and `restore` of the inner service.
/// - A wrapper with other types of state, commands or replies also names `migrate`.
/// - `ENCODING` and `STREAMS_SNAPSHOTS` cannot be named. With its own `snapshot` or `restore`, a
///   wrapper has the default of `STREAMS_SNAPSHOTS`.
///
/// Do not wrap `OnDisk`: its `apply` and `query_for` panic if the service refuses a call. Implement
/// the trait of its store instead, and put `OnDisk` around the result.
#[macro_export]
macro_rules! forward_state_machine {
    (self.$field:tt: $inner:ty $(, except $($own:ident),+)? $(,)?) => {
        // For a known name, this expands to nothing. For any other, it expands to the error.
        $($($crate::forward_unless_own! { $own [$own]
            ::core::compile_error!(::core::concat!(
                "`", ::core::stringify!($own), "` is misspelt, or cannot be named after `except`"
            ));
        })+)?
        $crate::forward_state_machine_items!($field, $inner, [$($($own)+)?]);
    };
}

/// The items in the groups of the trait. `$own` is the list of the wrapper's own items.
///
/// Invariant: if the default of an item calls an own item, it is not forwarded. A replica calls
/// `try_apply`, for example, so forwarding that would bypass the wrapper's own `apply`.
#[doc(hidden)]
#[macro_export]
macro_rules! forward_state_machine_items {
    ($field:tt, $inner:ty, $own:tt) => {
        $crate::forward_unless_own! { Command $own
            type Command = <$inner as $crate::StateMachine>::Command;
        }
        $crate::forward_unless_own! { Reply $own
            type Reply = <$inner as $crate::StateMachine>::Reply;
        }
        $crate::forward_unless_own! { Query $own
            type Query = <$inner as $crate::StateMachine>::Query;
        }
        $crate::forward_unless_own! { Answer $own
            type Answer = <$inner as $crate::StateMachine>::Answer;
        }
        $crate::forward_unless_own! { apply $own
            fn apply(
                &mut self,
                context: &mut $crate::Context<'_>,
                command: Self::Command,
            ) -> Self::Reply {
                $crate::StateMachine::apply(&mut self.$field, context, command)
            }

            $crate::forward_unless_own! { try_apply $own
                fn try_apply(
                    &mut self,
                    context: &mut $crate::Context<'_>,
                    command: Self::Command,
                ) -> ::core::option::Option<Self::Reply> {
                    $crate::StateMachine::try_apply(&mut self.$field, context, command)
                }
            }
        }
        $crate::forward_unless_own! { query $own
            fn query(&self, query: Self::Query) -> Self::Answer {
                $crate::StateMachine::query(&self.$field, query)
            }
        }

        $crate::forward_unless_own! { NAME $own
            const NAME: &'static str = <$inner as $crate::StateMachine>::NAME;
        }
        const ENCODING: $crate::Encoding = <$inner as $crate::StateMachine>::ENCODING;

        $crate::forward_unless_own! { allows $own
            fn allows(
                &self,
                caller: $crate::AccessContext<'_>,
                access: $crate::Access<'_, Self::Command, Self::Query>,
            ) -> bool {
                $crate::StateMachine::allows(&self.$field, caller, access)
            }

            $crate::forward_unless_own! { allows_command $own
                fn allows_command(
                    &mut self,
                    context: &$crate::Context<'_>,
                    command: &Self::Command,
                ) -> bool {
                    $crate::StateMachine::allows_command(&mut self.$field, context, command)
                }
            }
        }
        $crate::forward_unless_own! { query_for $own
            $crate::forward_unless_own! { refuse_own_queries $own }

            fn query_for(
                &self,
                caller: $crate::AccessContext<'_>,
                now: $crate::Time,
                query: Self::Query,
            ) -> Self::Answer {
                $crate::StateMachine::query_for(&self.$field, caller, now, query)
            }

            $crate::forward_unless_own! { try_query_for $own
                fn try_query_for(
                    &self,
                    caller: $crate::AccessContext<'_>,
                    now: $crate::Time,
                    query: Self::Query,
                ) -> ::core::option::Option<Self::Answer> {
                    $crate::StateMachine::try_query_for(&self.$field, caller, now, query)
                }
            }
        }
        $crate::forward_unless_own! { query $own
            $crate::forward_unless_own! { query_at $own
                fn query_at(&self, now: $crate::Time, query: Self::Query) -> Self::Answer {
                    $crate::StateMachine::query_at(&self.$field, now, query)
                }

                fn try_query_at(
                    &self,
                    now: $crate::Time,
                    query: Self::Query,
                ) -> ::core::option::Option<Self::Answer> {
                    $crate::StateMachine::try_query_at(&self.$field, now, query)
                }
            }
        }

        $crate::forward_unless_own! { next_deadline $own
            fn next_deadline(&self) -> ::core::option::Option<$crate::Time> {
                $crate::StateMachine::next_deadline(&self.$field)
            }
        }
        $crate::forward_unless_own! { on_timer $own
            fn on_timer(&mut self, context: &mut $crate::Context<'_>) {
                $crate::StateMachine::on_timer(&mut self.$field, context);
            }
        }
        $crate::forward_unless_own! { on_session_end $own
            fn on_session_end(
                &mut self,
                context: &mut $crate::Context<'_>,
                session: $crate::SessionId,
            ) {
                $crate::StateMachine::on_session_end(&mut self.$field, context, session);
            }
        }
        $crate::forward_unless_own! { on_leader_change $own
            fn on_leader_change(&mut self, context: &mut $crate::Context<'_>) {
                $crate::StateMachine::on_leader_change(&mut self.$field, context);
            }
        }

        $crate::forward_unless_own! { snapshot $own
            fn snapshot(&self, version: u32) -> ::std::vec::Vec<u8> {
                $crate::StateMachine::snapshot(&self.$field, version)
            }
        }
        $crate::forward_unless_own! { restore $own
            // `Self` takes one argument only in a wrapper that has no further state to lose.
            fn restore(
                snapshot: &[u8],
                version: u32,
            ) -> ::core::result::Result<Self, $crate::RestoreError> {
                <$inner as $crate::StateMachine>::restore(snapshot, version).map(Self)
            }

            $crate::forward_unless_own! { snapshot $own
                const STREAMS_SNAPSHOTS: bool = <$inner as $crate::StateMachine>::STREAMS_SNAPSHOTS;

                fn has_default_snapshots() -> bool {
                    <$inner as $crate::StateMachine>::has_default_snapshots()
                }
            }
        }
        $crate::forward_unless_own! { on_restore $own
            fn on_restore(&mut self, first_number: u64) {
                $crate::StateMachine::on_restore(&mut self.$field, first_number);
            }
        }

        $crate::forward_unless_own! { VERSION $own
            const VERSION: u32 = <$inner as $crate::StateMachine>::VERSION;
        }
        $crate::forward_unless_own! { introduced_in $own
            fn introduced_in(command: &Self::Command) -> u32 {
                <$inner as $crate::StateMachine>::introduced_in(command)
            }
        }
        $crate::forward_unless_own! { on_upgrade $own
            fn on_upgrade(&mut self, context: &mut $crate::Context<'_>, to: u32) {
                $crate::StateMachine::on_upgrade(&mut self.$field, context, to);
            }
        }

        $crate::forward_unless_own! { migrate $own
            fn migrate(
                part: $crate::migrated::StoredPart,
                bytes: &[u8],
            ) -> ::core::option::Option<::std::vec::Vec<u8>> {
                <$inner as $crate::StateMachine>::migrate(part, bytes)
            }
        }

        // The table describes these four types.
        $crate::forward_unless_own! { Command $own $crate::forward_unless_own! { Reply $own
            $crate::forward_unless_own! { Query $own $crate::forward_unless_own! { Answer $own
                const ACTOR: ::core::option::Option<&'static $crate::macro_support::ActorTable> =
                    <$inner as $crate::StateMachine>::ACTOR;
            } }
        } }

        fn read_gauges(&self) -> ::std::vec::Vec<f64> {
            $crate::StateMachine::read_gauges(&self.$field)
        }

        fn take_refusal(&self) -> ::core::option::Option<::std::string::String> {
            $crate::StateMachine::take_refusal(&self.$field)
        }

        fn external_state(&mut self) -> ::core::option::Option<&mut dyn ::core::any::Any> {
            $crate::StateMachine::external_state(&mut self.$field)
        }

        const HAS_PLAIN_FILES: bool = <$inner as $crate::StateMachine>::HAS_PLAIN_FILES;
        const DIGESTS_ALL_WRITES: bool = <$inner as $crate::StateMachine>::DIGESTS_ALL_WRITES;
        const DIGEST_VERSION: u32 = <$inner as $crate::StateMachine>::DIGEST_VERSION;
    };
}

/// `NAME [OWN...] ITEMS` expands to the items, unless the name is in the list. A macro cannot
/// compare two names, so each name that may follow `except` has a rule.
#[doc(hidden)]
#[macro_export]
macro_rules! forward_unless_own {
    (NAME [NAME $($rest:ident)*] $($item:tt)*) => {};
    (VERSION [VERSION $($rest:ident)*] $($item:tt)*) => {};
    (Command [Command $($rest:ident)*] $($item:tt)*) => {};
    (Reply [Reply $($rest:ident)*] $($item:tt)*) => {};
    (Query [Query $($rest:ident)*] $($item:tt)*) => {};
    (Answer [Answer $($rest:ident)*] $($item:tt)*) => {};
    (apply [apply $($rest:ident)*] $($item:tt)*) => {};
    (allows [allows $($rest:ident)*] $($item:tt)*) => {};
    (query [query $($rest:ident)*] $($item:tt)*) => {};
    (query_at [query_at $($rest:ident)*] $($item:tt)*) => {};
    (query_for [query_for $($rest:ident)*] $($item:tt)*) => {};
    (next_deadline [next_deadline $($rest:ident)*] $($item:tt)*) => {};
    (on_timer [on_timer $($rest:ident)*] $($item:tt)*) => {};
    (on_session_end [on_session_end $($rest:ident)*] $($item:tt)*) => {};
    (on_leader_change [on_leader_change $($rest:ident)*] $($item:tt)*) => {};
    (snapshot [snapshot $($rest:ident)*] $($item:tt)*) => {};
    (restore [restore $($rest:ident)*] $($item:tt)*) => {};
    (on_restore [on_restore $($rest:ident)*] $($item:tt)*) => {};
    (introduced_in [introduced_in $($rest:ident)*] $($item:tt)*) => {};
    (on_upgrade [on_upgrade $($rest:ident)*] $($item:tt)*) => {};
    (migrate [migrate $($rest:ident)*] $($item:tt)*) => {};
    (try_apply [try_apply $($rest:ident)*] $($item:tt)*) => {};
    (try_query_for [try_query_for $($rest:ident)*] $($item:tt)*) => {};
    (allows_command [allows_command $($rest:ident)*] $($item:tt)*) => {};
    (refuse_own_queries [query $($rest:ident)*]) => {
        ::core::compile_error!("a node would bypass this `query`: name `query_for` too");
    };
    (refuse_own_queries [query_at $($rest:ident)*]) => {
        ::core::compile_error!("a node would bypass this `query_at`: name `query_for` too");
    };
    ($name:ident [$other:ident $($rest:ident)*] $($item:tt)*) => {
        $crate::forward_unless_own! { $name [$($rest)*] $($item)* }
    };
    ($name:ident [] $($item:tt)*) => { $($item)* };
}
