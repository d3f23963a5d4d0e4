//! Authentication, permissions and TLS.

mod access;
mod acl_syntax;
mod certificate_ids;
mod credentials;
mod forbidden_nodes;
mod java_files;
mod layers;
mod limits;
