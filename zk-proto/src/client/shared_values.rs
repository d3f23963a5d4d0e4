//! A map from types to values, through which the recipes of one client share state. For example,
//! concurrent additions to a counter are collected there and sent as one write.

use std::{
    any::Any,
    sync::{Arc, Weak},
};

use super::Client;

/// At most one value of each type. Weak to avoid a cycle, because a value may contain a client.
#[derive(Debug, Default)]
pub(crate) struct SharedValues(Vec<Weak<dyn Any + Send + Sync>>);

impl Client {
    /// Returns the value of this type that all handles of the client share. It is created when no
    /// caller has one.
    pub(crate) fn shared_value<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        // Dropping a value may call the client. So the closure returns all references that it has
        // upgraded, and they are dropped after the lock is released.
        let (value, _upgraded) = self.session_ref.shared.with(|state, _| {
            let values = &mut state.recipes.shared_values.0;
            values.retain(|value| value.strong_count() > 0);
            let upgraded: Vec<_> = values.iter().filter_map(Weak::upgrade).collect();
            let value = upgraded.iter().find_map(|value| value.clone().downcast().ok()).unwrap_or_else(|| {
                let new = Arc::<T>::default();
                values.push(Arc::<T>::downgrade(&new));
                new
            });
            (value, upgraded)
        });
        value
    }
}
