//! The client on async-std: what this adapter could break.

mod connector;
mod smoke;
mod under_smol;
