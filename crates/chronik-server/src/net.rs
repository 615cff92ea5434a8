//! Sockets of clients: listening, frames in, replies out in order, the byte budget.
//!
//! Absent: what a request means (`api`), and where data lives.

pub(crate) mod bind;
pub(crate) mod frame_reader;
mod reply;
pub(crate) mod reply_writer;

pub(crate) use crate::listener::kafka::ConnectionInfo;
pub(crate) use frame_reader::Frame;
pub(crate) use reply::Reply;
