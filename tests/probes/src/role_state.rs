//! Access to the private state of a role, for planted bugs.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Changes the state of a role in its serialized form.
///
/// # Panics
/// If the change sets a field that the role does not have: the planted bug would have no effect.
pub fn edit<T>(role: &mut T, change: impl FnOnce(&mut serde_json::Value))
where
    T: Serialize + DeserializeOwned,
{
    let mut state = serde_json::to_value(&*role).expect("a role is plain data");
    change(&mut state);
    *role = T::deserialize(&state).expect("a bug changes values, not types");
    let changed = serde_json::to_value(&*role).expect("a role is plain data");
    assert!(has_fields_of(&changed, &state), "unknown field in {state}");
}

/// Whether `value` has every field of `other`, in all nested objects.
fn has_fields_of(value: &serde_json::Value, other: &serde_json::Value) -> bool {
    let Some(fields) = other.as_object() else { return true };
    let has = |(name, field)| value.get(name).is_some_and(|value| has_fields_of(value, field));
    fields.iter().all(has)
}
