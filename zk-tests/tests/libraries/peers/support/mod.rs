//! Runs the other libraries. [`languages`] starts a [`process`], which holds the session of a
//! [`peer`]. Begin reading at [`context`], which each test gets.

pub(crate) mod context;
pub(crate) mod exclusion;
pub(crate) mod languages;
pub(crate) mod peer;
pub(crate) mod polled_future;
pub(crate) mod process;
