//! A map from types to values, through which the recipes of one client share state. For example,
//! concurrent additions to a counter are collected there and sent as one write.

use std::{
    any::Any,
    sync::{Arc, Weak},
};

use crate::client::Client;

/// At most one value of each type. Weak to avoid a cycle, because a value may contain a client.
#[derive(Debug, Default)]
pub(crate) struct SharedValues(Vec<Weak<dyn Any + Send + Sync>>);

impl SharedValues {
    fn upgrade_all(&mut self) -> Vec<Arc<dyn Any + Send + Sync>> {
        self.0.retain(|weak| weak.strong_count() > 0);
        self.0.iter().filter_map(Weak::upgrade).collect()
    }

    fn insert_default<T: Any + Default + Send + Sync>(&mut self) -> Arc<T> {
        let value = Arc::<T>::default();
        self.0.push(Arc::<T>::downgrade(&value));
        value
    }
}

impl Client {
    /// Returns the value of this type that all handles of the client share. It is created when no
    /// caller has one.
    pub(crate) fn shared_value<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        // `with` locks the client. An upgraded `Arc` may become the last one, and dropping its
        // value may call the client, which would deadlock. So drop them outside the closure.
        let (value, _upgraded) = self.session_ref.shared.with(|state, _| {
            let values = &mut state.recipes.shared_values;
            let upgraded = values.upgrade_all();
            let existing = upgraded.iter().find_map(|any| any.clone().downcast::<T>().ok());
            let value = existing.unwrap_or_else(|| values.insert_default());
            (value, upgraded)
        });
        value
    }
}
