//! Keeps a statically linked glibc from loading the machine's name service (NSS) modules.
//!
//! Its `getaddrinfo` would load every module that /etc/nsswitch.conf lists. Those are built for the machine's shared glibc,
//! and some, such as `myhostname`, crash a static program. Since glibc 2.34, `files` and `dns` are part of the library.

#![expect(unsafe_code, reason = "no crate wraps this function of glibc")]

use std::ffi::{c_char, c_int};

unsafe extern "C" {
    /// Declared in <nss.h>. It overrides /etc/nsswitch.conf for good, even if the file changes.
    fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
}

/// Limits host lookups to /etc/hosts and DNS. Must be called before the process has other threads.
pub fn use_built_in_sources() -> anyhow::Result<()> {
    // SAFETY: both strings are static and end with NUL, and no other thread is looking up a name.
    let status = unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
    anyhow::ensure!(status == 0, "cannot configure name lookups: {}", std::io::Error::last_os_error());
    Ok(())
}
