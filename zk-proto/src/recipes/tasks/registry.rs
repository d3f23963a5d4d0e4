//! Lets the recipes of one client find each other by a path.
//!
//! For example, a lock guard registers under its lock's path, where later acquires find it.
//! `Client::shared_value` gives all clones of a client the same registry for each value type.

use std::{
    collections::BTreeMap,
    ops::Deref,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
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

impl<T> Table<T> {
    fn insert(&mut self, server_path: Arc<str>, value: T) -> Key {
        self.last_number += 1;
        let key = Key { server_path, number: self.last_number };
        self.values.insert(key.clone(), value);
        key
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
        let key = registry.lock().insert(client.root().to_server(path).into(), value);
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

/// A value that a client's calls share if they have the same path and options. It lives as long as
/// one of them uses it.
pub(crate) struct PerPath<O, T> {
    value: T,
    _entry: Entry<(O, Weak<Self>)>,
}

impl<O: PartialEq + Send + Sync + 'static, T: Send + Sync + 'static> PerPath<O, T> {
    pub(crate) fn get_or_default(client: &Client, path: &str, options: O) -> Arc<Self>
    where
        T: Default,
    {
        let registry = client.shared_value::<Registry<(O, Weak<Self>)>>();
        let server_path = Arc::from(client.root().to_server(path));
        let mut table = registry.lock();
        Self::find(&table, &server_path, &options).unwrap_or_else(|| {
            Arc::new_cyclic(|shared| {
                let key = table.insert(server_path, (options, shared.clone()));
                Self { value: T::default(), _entry: Entry { registry: registry.clone(), key } }
            })
        })
    }

    pub(crate) fn get(client: &Client, path: &str, options: &O) -> Option<Arc<Self>> {
        let registry = client.shared_value::<Registry<(O, Weak<Self>)>>();
        Self::find(&registry.lock(), &client.root().to_server(path).into(), options)
    }

    /// Upgrades only the result, because dropping the last reference locks the table.
    fn find(table: &Table<(O, Weak<Self>)>, server_path: &Arc<str>, options: &O) -> Option<Arc<Self>> {
        let key = |number| Key { server_path: server_path.clone(), number };
        let mut same_options = table.values.range(key(0)..key(u64::MAX)).filter(|(_, (other, _))| other == options);
        same_options.find_map(|(_, (_, shared))| shared.upgrade())
    }
}

impl<O, T> Deref for PerPath<O, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}
