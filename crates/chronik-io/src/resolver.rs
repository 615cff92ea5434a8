//! Name lookups in a statically linked glibc.
//!
//! `/etc/nsswitch.conf` may name modules such as `myhostname`, which glibc loads as shared libraries. Those modules
//! load the host's glibc into the process, which can crash if the two glibc versions differ.

/// Restricts lookups to the sources that are built into glibc: `/etc/hosts`, DNS and `/etc/passwd`.
/// Call it before any thread is started.
pub fn use_built_in_name_services() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[allow(unsafe_code)]
    {
        use std::ffi::{c_char, c_int};
        // Declared in <nss.h>.
        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
        }
        for (database, sources) in [(c"hosts", c"files dns"), (c"passwd", c"files")] {
            // SAFETY: both arguments are static C strings. A failure keeps the host's configuration.
            unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
        }
    }
}
