//! Checks that are too slow for a release build.
//!
//! The checks do not use `debug_assertions`. That option is off in every profile, because it also compiles the standard
//! library's checks of unsafe code into each crate (decision 0012).

/// Whether this is a build for tests or for the simulation.
pub const IS_DEBUG_BUILD: bool = cfg!(debug_build);

/// Like `assert!`, but only if [`IS_DEBUG_BUILD`].
#[macro_export]
macro_rules! debug_check {
    ($($argument:tt)*) => {
        if $crate::IS_DEBUG_BUILD {
            assert!($($argument)*);
        }
    };
}

#[cfg(test)]
mod tests {
    #[test]
    #[should_panic(expected = "it is checked")]
    fn a_test_build_has_the_checks() {
        debug_check!(std::hint::black_box(false), "it is checked");
    }

    #[test]
    #[should_panic(expected = "overflow")]
    fn a_test_build_checks_for_overflow() {
        let _ = std::hint::black_box(u8::MAX) + 1;
    }
}
