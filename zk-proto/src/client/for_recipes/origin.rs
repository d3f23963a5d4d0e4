//! Identifies a client's session and chroot, without keeping the session open.

use std::sync::{Arc, Weak};

use crate::{
    Chroot,
    client::{Client, Error, ErrorKind, state::shared::Shared},
    request::InvalidRequest,
};

#[derive(Clone, Debug, Default)]
pub(crate) struct Origin {
    shared: Weak<Shared>,
    root: Chroot,
}

impl Client {
    pub(crate) fn origin(&self) -> Origin {
        Origin { shared: Arc::downgrade(&self.session_ref.shared), root: self.root.clone() }
    }

    /// Fails unless paths and sessions mean the same for this client as for that of `origin`.
    pub(crate) fn ensure_same_origin(&self, origin: &Origin) -> Result<(), Error> {
        let is_same = origin.shared.as_ptr() == Arc::as_ptr(&self.session_ref.shared) && origin.root == self.root;
        if is_same { Ok(()) } else { Err(ErrorKind::Invalid(Box::new(InvalidRequest::OtherClient)).into()) }
    }
}
