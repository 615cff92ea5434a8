//! Tests with stores that openssl and keytool have written.

mod stores;
mod stream;
