//! Access to the private state of a role, for planted bugs.

use paxos_core::internal::SnapshotSync;
use paxos_core::{Acceptor, Election, Learner, Proposer};
use serde::Deserialize;
use serde_json::Value;

/// A state with a serialized form. Generic functions would put serde's code for the roles into
/// each crate with planted bugs, where its optimisation takes far longer than its run.
pub trait JsonState {
    /// All fields, including the private ones.
    fn to_json(&self) -> Value;

    /// The state with these fields.
    ///
    /// # Panics
    /// If a field is missing or has another type.
    fn from_json(state: &Value) -> Self;
}

macro_rules! json_state {
    ($($role:ty),*) => {$(
        impl JsonState for $role {
            fn to_json(&self) -> Value {
                serde_json::to_value(self).expect("a role is plain data")
            }

            fn from_json(state: &Value) -> Self {
                Self::deserialize(state).expect("a bug changes values, not types")
            }
        }
    )*};
}

json_state!(Acceptor, Election, Learner, Proposer, SnapshotSync);

/// Changes the state of a role in its serialized form.
///
/// # Panics
/// If the change sets a field that the role does not have: the planted bug would have no effect.
pub fn edit<T: JsonState>(role: &mut T, change: impl FnOnce(&mut Value)) {
    let mut state = role.to_json();
    change(&mut state);
    *role = T::from_json(&state);
    assert!(has_fields_of(&role.to_json(), &state), "unknown field in {state}");
}

/// Whether `value` has every field of `other`, in all nested objects.
fn has_fields_of(value: &Value, other: &Value) -> bool {
    let Some(fields) = other.as_object() else { return true };
    let has = |(name, field)| value.get(name).is_some_and(|value| has_fields_of(value, field));
    fields.iter().all(has)
}
