//! Deprecated names of release 24bdc03. `docs/reference/first-release.md` lists the needed edits.
//!
//! The root of the crate re-exports these names, and a module `x` re-exports `in_x`.

#![allow(deprecated, missing_docs, reason = "each old name refers to a documented one")]

use crate::Command;

pub use crate::CounterError as Refusal;

pub(crate) mod in_machine {
    pub use crate::CounterError as Refusal;
    pub use crate::machine::CounterNameError as NameError;
}

impl Command {
    #[deprecated(note = "use the field `name` of the variant")]
    pub fn name(&self) -> &str {
        match self {
            Command::Incr { name, .. } | Command::Set { name, .. } => name,
        }
    }
}
