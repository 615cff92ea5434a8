//! Tests with stores that openssl and keytool have written.

mod chains;
mod renewal;
mod stores;
mod stream;
