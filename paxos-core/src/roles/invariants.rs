//! The two ways in which a role checks itself.
//!
//! An *assertion* judges one step, and runs in every node. It costs a few comparisons. It must
//! follow from the code of that step for any input and any state, so that no message from the
//! network can stop a node.
//!
//! A *check* judges the state between two steps, in
//! [`Role::check_invariants`](crate::Role::check_invariants). Only tests call it, but they do so
//! after each input. So it looks at the ends of a map, and never at all its slots.
//!
//! Both have a name, which the comment of their invariant gives after "Checked by". For each name,
//! `tests/search/planted-edits` has an edit of the role that makes it fail.

/// Panics unless the invariant holds.
#[track_caller]
pub(super) fn assert_invariant(name: &'static str, holds: bool) {
    assert!(holds, "a role has broken its invariant `{name}`: please report this bug");
}

/// Returns the name of the invariant as an error unless it holds.
pub(super) fn check_invariant(name: &'static str, holds: bool) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(name) }
}
