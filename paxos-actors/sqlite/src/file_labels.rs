//! The numbers that a program keeps in the header of its database. No command can change them, so
//! only a store that began with a plain file has any.

use rusqlite::{Connection, Result};

const PRAGMAS: [&str; 2] = ["user_version", "application_id"];

/// The values of [`PRAGMAS`].
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct FileLabels(pub(crate) [i64; 2]);

impl FileLabels {
    pub(crate) fn read(connection: &Connection) -> Result<Self> {
        let mut labels = Self::default();
        for (pragma, value) in PRAGMAS.into_iter().zip(&mut labels.0) {
            *value = connection.pragma_query_value(None, pragma, |row| row.get(0))?;
        }
        Ok(labels)
    }

    pub(crate) fn write(self, connection: &Connection) -> Result<()> {
        for (pragma, value) in PRAGMAS.into_iter().zip(self.0) {
            connection.pragma_update(None, pragma, value)?;
        }
        Ok(())
    }
}
