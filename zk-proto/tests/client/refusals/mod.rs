//! Recipes on a server that refuses.
//!
//! Most tests are scripts for [`each_request::refuse_each_request`], which runs them once for each
//! request and each code with which real servers refuse it. [`lasting`] has refusals that go on for
//! a while, and [`without_writes`] read-only servers and hard quotas. `every_recipe` has
//! the scripts that apply to all recipes.

pub(crate) mod data;
pub(crate) mod each_request;
mod holders;
mod kept;
mod lasting;
mod queues;
mod views;
mod without_writes;
pub(crate) mod world;
