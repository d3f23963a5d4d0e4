//! The functions of the system's GSSAPI library that `libgssapi` does not wrap. All `unsafe` code
//! of the crate is here.
//!
//! Heimdal 7 and Apple's GSS have no `gss_acquire_cred_from`, so a program that linked it would not
//! build with them. This module looks it up at run time, and declares its types.
#![expect(unsafe_code, reason = "it calls C")]

use std::{
    ffi::{CStr, c_char, c_int, c_void},
    mem::{self, MaybeUninit},
    ptr,
    sync::OnceLock,
};

use libgssapi::{
    credential::Cred,
    error::{Error, MajorFlags},
    oid::{GSS_MECH_KRB5, GSS_NT_KRB5_PRINCIPAL, Oid},
};
use libgssapi_sys::{
    _GSS_C_INDEFINITE, GSS_C_INITIATE, GSS_S_COMPLETE, gss_OID_desc, gss_OID_set, gss_OID_set_desc, gss_buffer_desc,
    gss_cred_id_t, gss_import_name, gss_name_t, gss_release_name,
};

/// `gss_key_value_element_desc` of `gssapi_ext.h`.
#[repr(C)]
struct KeyValue {
    key: *const c_char,
    value: *const c_char,
}

/// `gss_key_value_set_desc` of `gssapi_ext.h`.
#[repr(C)]
struct KeyValueSet {
    count: u32,
    elements: *const KeyValue,
}

type AcquireCredFrom = unsafe extern "C" fn(
    minor_status: *mut u32,
    desired_name: gss_name_t,
    time_req: u32,
    desired_mechs: gss_OID_set,
    cred_usage: c_int,
    cred_store: *const KeyValueSet,
    output_cred_handle: *mut gss_cred_id_t,
    actual_mechs: *mut gss_OID_set,
    time_rec: *mut u32,
) -> u32;

/// `krb5_context`, `krb5_ccache` or `krb5_keytab` of `krb5.h`.
type Handle = *mut c_void;

/// Function pointers, found at run time, for using a keytab or a ticket cache that the program
/// names. The `krb5_*` functions return 0 on success.
pub(crate) struct CredentialStore {
    acquire_cred_from: AcquireCredFrom,
    init_context: unsafe extern "C" fn(context: *mut Handle) -> i32,
    free_context: unsafe extern "C" fn(context: Handle),
    cc_resolve: unsafe extern "C" fn(context: Handle, name: *const c_char, cache: *mut Handle) -> i32,
    cc_destroy: unsafe extern "C" fn(context: Handle, cache: Handle) -> i32,
    /// Only MIT Kerberos has a default keytab for clients.
    kt_client_default: Option<unsafe extern "C" fn(context: Handle, keytab: *mut Handle) -> i32>,
    kt_have_content: unsafe extern "C" fn(context: Handle, keytab: Handle) -> i32,
    kt_close: unsafe extern "C" fn(context: Handle, keytab: Handle) -> i32,
}

impl CredentialStore {
    /// Returns the functions, if the system's library has them.
    pub(crate) fn get() -> Option<&'static Self> {
        static STORE: OnceLock<Option<CredentialStore>> = OnceLock::new();
        STORE.get_or_init(Self::find).as_ref()
    }

    fn find() -> Option<Self> {
        // Find the library that provides the linked `gss_import_name`, and search only that library
        // and its dependencies. A process may have loaded both MIT Kerberos and Heimdal, and
        // neither can read the other's handles.
        let mut info = MaybeUninit::<libc::Dl_info>::uninit();
        // SAFETY: `dladdr` only compares the address, and `info` is valid for writes.
        if unsafe { libc::dladdr(gss_import_name as *const c_void, info.as_mut_ptr()) } == 0 {
            return None;
        }
        // SAFETY: `dladdr` has succeeded, so it has filled `info` with the name of a loaded file.
        // `RTLD_NOLOAD` loads nothing, so no initializer runs.
        let library = unsafe { libc::dlopen(info.assume_init().dli_fname, libc::RTLD_LAZY | libc::RTLD_NOLOAD) };
        if library.is_null() {
            return None;
        }
        // SAFETY: `library` is open and is never closed. Each field has the type with which
        // `gssapi_ext.h` or `krb5.h` declares the function.
        unsafe {
            Some(Self {
                acquire_cred_from: function(library, c"gss_acquire_cred_from")?,
                init_context: function(library, c"krb5_init_context")?,
                free_context: function(library, c"krb5_free_context")?,
                cc_resolve: function(library, c"krb5_cc_resolve")?,
                cc_destroy: function(library, c"krb5_cc_destroy")?,
                kt_client_default: function(library, c"krb5_kt_client_default"),
                kt_have_content: function(library, c"krb5_kt_have_content")?,
                kt_close: function(library, c"krb5_kt_close")?,
            })
        }
    }

    /// Returns the tickets in `cache`. If there are none, or they need renewal, the library first
    /// gets new ones with the keytab, and stores them there.
    pub(crate) fn acquire(&self, principal: Option<&str>, keytab: Option<&CStr>, cache: &CStr) -> Result<Cred, Error> {
        let principal = principal.map(Principal::import).transpose()?;
        let entry = |key: &CStr, value: &CStr| KeyValue { key: key.as_ptr(), value: value.as_ptr() };
        let mut entries = vec![entry(c"ccache", cache)];
        entries.extend(keytab.map(|keytab| entry(c"client_keytab", keytab)));
        let store = KeyValueSet { count: entries.len() as u32, elements: entries.as_ptr() };
        let mut kerberos = oid(GSS_MECH_KRB5);
        let mut mechanisms = gss_OID_set_desc { count: 1, elements: &raw mut kerberos };
        let mut minor = 0;
        let mut credentials = ptr::null_mut();
        // SAFETY: Each pointer is valid during the call, or null where the function allows that:
        // the name, and the last two results. The library neither changes nor keeps its inputs.
        let major = unsafe {
            (self.acquire_cred_from)(
                &raw mut minor,
                principal.as_ref().map_or(ptr::null_mut(), |principal| principal.0),
                _GSS_C_INDEFINITE,
                &raw mut mechanisms,
                GSS_C_INITIATE as c_int,
                &raw const store,
                &raw mut credentials,
                ptr::null_mut(),
                ptr::null_mut(),
            )
        };
        check(major, minor)?;
        // SAFETY: The library that `libgssapi` links has made the handle, and it has no other
        // owner.
        Ok(unsafe { Cred::from_c(credentials) })
    }

    /// Returns whether the default keytab for clients has a key.
    pub(crate) fn has_default_keytab(&self) -> bool {
        let Some(kt_client_default) = self.kt_client_default else { return false };
        let mut context = ptr::null_mut();
        let mut keytab = ptr::null_mut();
        let mut has_key = false;
        // SAFETY: A handle is used only after the call that makes it has succeeded, and is freed
        // once.
        unsafe {
            if (self.init_context)(&raw mut context) != 0 {
                return false;
            }
            if kt_client_default(context, &raw mut keytab) == 0 {
                has_key = (self.kt_have_content)(context, keytab) == 0;
                (self.kt_close)(context, keytab);
            }
            (self.free_context)(context);
        }
        has_key
    }

    /// Deletes the tickets in `cache`, if the library can open it.
    pub(crate) fn destroy(&self, cache: &CStr) {
        let mut context = ptr::null_mut();
        let mut handle = ptr::null_mut();
        // SAFETY: A handle is used only after the call that makes it has succeeded, and is freed
        // once: `krb5_cc_destroy` also closes the cache's handle.
        unsafe {
            if (self.init_context)(&raw mut context) != 0 {
                return;
            }
            if (self.cc_resolve)(context, cache.as_ptr(), &raw mut handle) == 0 {
                (self.cc_destroy)(context, handle);
            }
            (self.free_context)(context);
        }
    }
}

/// Looks up a function.
///
/// # Safety
///
/// `library` must be a handle of `dlopen` that stays open, and `F` the function's pointer type.
unsafe fn function<F: Copy>(library: *mut c_void, name: &CStr) -> Option<F> {
    const { assert!(size_of::<F>() == size_of::<*mut c_void>()) };
    // SAFETY: The caller guarantees the handle.
    let address = unsafe { libc::dlsym(library, name.as_ptr()) };
    // SAFETY: The address is not null, and the caller guarantees the type.
    (!address.is_null()).then(|| unsafe { mem::transmute_copy(&address) })
}

/// A principal's name in the library. `libgssapi` keeps the handle of its `Name` private.
struct Principal(gss_name_t);

impl Principal {
    fn import(name: &str) -> Result<Self, Error> {
        let mut text = gss_buffer_desc { length: name.len(), value: name.as_ptr().cast_mut().cast() };
        let mut kind = oid(GSS_NT_KRB5_PRINCIPAL);
        let mut minor = 0;
        let mut handle = ptr::null_mut();
        // SAFETY: Each pointer is valid during the call. The library only copies the inputs.
        let major = unsafe { gss_import_name(&raw mut minor, &raw mut text, &raw mut kind, &raw mut handle) };
        check(major, minor).map(|()| Self(handle))
    }
}

impl Drop for Principal {
    fn drop(&mut self) {
        let mut minor = 0;
        // SAFETY: The handle comes from `gss_import_name`, and has no other owner.
        unsafe { gss_release_name(&raw mut minor, &raw mut self.0) };
    }
}

fn oid(bytes: Oid<'static>) -> gss_OID_desc {
    gss_OID_desc { length: bytes.len() as u32, elements: bytes.as_ptr().cast_mut().cast() }
}

fn check(major: u32, minor: u32) -> Result<(), Error> {
    if major == GSS_S_COMPLETE { Ok(()) } else { Err(Error { major: MajorFlags::from_bits_retain(major), minor }) }
}
