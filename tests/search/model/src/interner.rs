//! Replaces large values by small numbers, so that a state of the model takes a few dozen bytes.

use std::collections::HashMap;
use std::hash::Hash;
use std::ops::Deref;
use std::sync::Arc;

use parking_lot::{RwLock, RwLockReadGuard};

/// Assigns equal values the same number and different values different numbers.
#[derive(Debug)]
pub(super) struct Interner<T> {
    inner: RwLock<Inner<T>>,
}

#[derive(Debug)]
struct Inner<T> {
    ids: HashMap<Arc<T>, u32>,
    values: Vec<Arc<T>>,
}

impl<T: Eq + Hash> Interner<T> {
    pub(super) fn new() -> Self {
        Interner { inner: RwLock::new(Inner { ids: HashMap::new(), values: Vec::new() }) }
    }

    /// The number of a value.
    pub(super) fn id(&self, value: T) -> u32 {
        let mut inner = self.inner.write();
        if let Some(id) = inner.ids.get(&value) {
            return *id;
        }
        let id = inner.values.len() as u32;
        let value = Arc::new(value);
        inner.values.push(Arc::clone(&value));
        inner.ids.insert(value, id);
        id
    }

    /// The value with a number that [`Interner::id`] returned.
    pub(super) fn at(&self, id: u32) -> Arc<T> {
        let inner = self.inner.read();
        Arc::clone(&inner.values[id as usize])
    }

    /// The number of a changed copy of a value.
    pub(super) fn changed(&self, id: u32, change: impl FnOnce(&mut T)) -> u32
    where
        T: Clone,
    {
        let mut value = T::clone(&self.at(id));
        change(&mut value);
        self.id(value)
    }

    /// All values; the index of a value is its number. No value can be added while the result
    /// exists.
    pub(super) fn all(&self) -> impl Deref<Target = Vec<Arc<T>>> {
        All(self.inner.read())
    }
}

struct All<'a, T>(RwLockReadGuard<'a, Inner<T>>);

impl<T> Deref for All<'_, T> {
    type Target = Vec<Arc<T>>;

    fn deref(&self) -> &Vec<Arc<T>> {
        &self.0.values
    }
}
