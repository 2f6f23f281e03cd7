//! The place of a database that belongs to no node.

use std::any::Any;
use std::env::temp_dir;
use std::io;
use std::path::Path;
use std::sync::Arc;

use tempfile::TempDir;

use crate::log::staging::private_folder;

/// Keeps the commits of a database across simulated crashes, until it is dropped.
///
/// Invariant: it takes no path, so a database without syncs is never in the directory of a node.
#[derive(Debug)]
pub struct ScratchSpace {
    folder: Option<TempDir>,
    memory: Option<Arc<dyn Any + Send + Sync>>,
}

impl ScratchSpace {
    pub(super) fn new() -> Self {
        ScratchSpace { folder: None, memory: None }
    }

    /// A temporary folder, the same in each call.
    ///
    /// # Errors
    /// If the first call cannot create it.
    pub fn folder(&mut self) -> io::Result<&Path> {
        let folder =
            self.folder.take().map_or_else(|| private_folder(&temp_dir(), "scratch-"), Ok)?;
        Ok(self.folder.insert(folder).path())
    }

    /// A value in memory, the same in each call.
    ///
    /// # Panics
    /// If an earlier call had another type.
    pub fn memory<T: Default + Send + Sync + 'static>(&mut self) -> Arc<T> {
        let memory = self.memory.get_or_insert_with(|| Arc::new(T::default()));
        memory.clone().downcast().expect("the space belongs to one database")
    }
}
