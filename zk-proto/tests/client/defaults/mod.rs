//! The builder's defaults for all calls and recipes, on the server in memory.

mod acl;
mod ancestors;
mod request_timeout;
