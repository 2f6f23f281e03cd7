//! The version in every JSON object.

use serde::{Deserialize, Serialize};

/// The version of the JSON format.
const VERSION: u32 = 1;

/// A JSON object with the version of its format, `"v":1`, as the first field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versioned<T> {
    v: u32,
    #[serde(flatten)]
    body: T,
}

impl<T: Serialize> Versioned<T> {
    /// Adds the version to a struct or a map.
    pub fn of(body: T) -> Self {
        Versioned { v: VERSION, body }
    }
}
