//! The former name of [`zk_commands`].

pub use zk_commands::*;
