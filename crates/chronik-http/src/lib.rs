//! Sends single HTTP/1.1 requests with hyper, on the sockets of `chronik-io`. The crate also has a client for [`oidc`]
//! providers, the [`guard`] and the [`body`] of the HTTP listeners, and a server for a single [`Page`].
//!
//! Each request has a time limit, and each response has a size limit (invariant I14). No error contains a URL's path or
//! query, which may hold a secret.
//! Out of scope: connection reuse outside of a [`Pool`], and compression.

pub mod body;
mod client;
mod dialer;
mod error;
pub mod guard;
pub mod oidc;
mod page;
mod pool;
mod url;

pub use client::{Client, JsonRequest, Response};
pub use dialer::{Dialer, Proxies};
pub use error::HttpError;
pub use page::Page;
pub use pool::{Pool, PostError};
pub use url::Url;
