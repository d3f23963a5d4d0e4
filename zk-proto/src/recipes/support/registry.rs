//! Lets the recipes of one client find each other by a path.
//!
//! For example, a lock guard registers under its lock's path, where later acquires find it.
//! `Client::shared_value` gives all clones of a client the same registry for each value type.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use crate::client::Client;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    /// Includes the chroot, which can differ between clones of a client.
    server_path: Arc<str>,
    /// Grows with each entry.
    number: u64,
}

/// The values of one type that a client's recipes have registered.
pub(crate) struct Registry<T>(Mutex<Table<T>>);

struct Table<T> {
    values: BTreeMap<Key, T>,
    last_number: u64,
}

/// Keeps a value in its registry until it is dropped.
pub(crate) struct Entry<T> {
    registry: Arc<Registry<T>>,
    key: Key,
}

impl<T> Default for Registry<T> {
    fn default() -> Self {
        Self(Mutex::new(Table { values: BTreeMap::new(), last_number: 0 }))
    }
}

impl<T> Registry<T> {
    fn lock(&self) -> MutexGuard<'_, Table<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: Clone + Send + 'static> Registry<T> {
    pub(crate) fn add(client: &Client, path: &str, value: T) -> Entry<T> {
        let registry = client.shared_value::<Self>();
        let mut table = registry.lock();
        table.last_number += 1;
        let key = Key { server_path: client.root().to_server(path).into(), number: table.last_number };
        table.values.insert(key.clone(), value);
        drop(table);
        Entry { registry, key }
    }

    /// Returns the values at a path, the oldest first. The iterator locks the registry only during
    /// each `next`.
    pub(crate) fn values_at(client: &Client, path: &str) -> impl Iterator<Item = T> + use<T> {
        let registry = client.shared_value::<Self>();
        let mut next = Key { server_path: client.root().to_server(path).into(), number: 0 };
        std::iter::from_fn(move || {
            let table = registry.lock();
            let (key, value) = table.values.range(&next..).next()?;
            if key.server_path != next.server_path {
                return None;
            }
            next.number = key.number + 1;
            Some(value.clone())
        })
    }
}

impl<T> Drop for Entry<T> {
    fn drop(&mut self) {
        // Binding the value makes its destructor run after the lock is released.
        let _value = self.registry.lock().values.remove(&self.key);
    }
}
