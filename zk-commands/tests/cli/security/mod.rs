//! Authentication, permissions and TLS.

mod access;
mod acl_syntax;
mod certificate_ids;
#[cfg(unix)]
mod credentials;
mod forbidden_nodes;
#[cfg(unix)]
mod java_files;
#[cfg(unix)]
mod layers;
#[cfg(unix)]
mod limits;
#[cfg(unix)]
mod visible_secrets;
