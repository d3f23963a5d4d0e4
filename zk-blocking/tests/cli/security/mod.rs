//! Authentication, permissions and TLS.

mod access;
mod credentials;
mod forbidden_nodes;
mod tls;
