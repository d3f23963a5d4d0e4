//! Collections through which simulated tasks expose their state to a workload's checks. Each entry
//! has a guard, so it disappears when its task ends or its process is killed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::rc::{Rc, Weak};

use super::task::Task;
use crate::sim::{Oracle, Violation};

/// Values that tasks own and checks inspect. An entry is listed until its task drops it.
/// Cheap to clone.
pub(super) struct Registry<T>(Rc<RefCell<Vec<Weak<Entry<T>>>>>);

/// A value in a [`Registry`], with its owner.
pub(super) struct Entry<T> {
    pub(super) task: Task,
    pub(super) value: T,
}

impl<T> Registry<T> {
    /// Lists `value` until the returned entry is dropped.
    pub(super) fn add(&self, task: &Task, value: T) -> Rc<Entry<T>> {
        let entry = Rc::new(Entry { task: task.clone(), value });
        let mut entries = self.0.borrow_mut();
        entries.retain(|entry| entry.strong_count() > 0);
        entries.push(Rc::downgrade(&entry));
        entry
    }

    /// Returns the entries, oldest first. The caller must not keep them across an await, or they
    /// would stay listed after their tasks have dropped them.
    pub(super) fn all(&self) -> Vec<Rc<Entry<T>>> {
        self.0.borrow().iter().filter_map(Weak::upgrade).collect()
    }

    /// Returns the entries of clients that have not ended.
    pub(super) fn of_live_clients(&self) -> Vec<Rc<Entry<T>>> {
        self.all().into_iter().filter(|entry| !entry.task.has_client_ended()).collect()
    }
}

impl<T> Default for Registry<T> {
    fn default() -> Self {
        Self(Rc::default())
    }
}

impl<T> Clone for Registry<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Entry<T> {
    /// Returns the value. This drops the only strong reference, so the entry is no longer listed.
    pub(super) fn into_value(self: Rc<Self>) -> T {
        Rc::into_inner(self).expect("only the owning task holds a strong reference").value
    }

    /// Returns a failure of the check named `check`. Its message has the owner's process number.
    pub(super) fn violation(&self, check: &'static str, what: String) -> Violation {
        Violation::new(check, format!("client P{} {what}", self.task.process_number()))
    }
}

impl<T> Deref for Entry<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

/// The locks or leases that clients think they hold, by the paths of their nodes. Cheap to clone.
#[derive(Clone)]
pub(super) struct AssumedHolds<T>(Rc<RefCell<BTreeMap<String, T>>>);

/// Marks a lock or lease as believed to be held until this is dropped.
pub(super) struct HoldGuard<T> {
    assumed_holds: AssumedHolds<T>,
    path: String,
}

impl<T> Default for AssumedHolds<T> {
    fn default() -> Self {
        Self(Rc::default())
    }
}

impl<T: Copy> AssumedHolds<T> {
    /// Records that a client believes it holds `resource`. `path` is its lock or lease node.
    pub(super) fn insert(&self, path: &str, resource: T) -> HoldGuard<T> {
        self.0.borrow_mut().insert(path.to_owned(), resource);
        HoldGuard { assumed_holds: self.clone(), path: path.to_owned() }
    }

    /// Returns the locks or leases whose nodes still exist in `oracle`. Once a node is deleted,
    /// another client may rightly take over before the old holder learns of that.
    pub(super) fn with_existing_node(&self, oracle: &Oracle) -> Vec<T> {
        self.0.borrow().iter().filter(|(path, _)| oracle.node(path).is_some()).map(|(_, held)| *held).collect()
    }
}

impl<T> Drop for HoldGuard<T> {
    fn drop(&mut self) {
        self.assumed_holds.0.borrow_mut().remove(&self.path);
    }
}
