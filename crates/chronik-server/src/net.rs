//! Client sockets: binding, reading request frames, writing responses.
//!
//! Out of scope: request handling (`api`) and storage.

pub(crate) mod bind;
pub(crate) mod frame_reader;
mod read_buffer;
mod reply;
pub(crate) mod reply_writer;
pub(crate) mod sender_pace;

pub(crate) use frame_reader::Frame;
pub(crate) use reply::{REGION_READ_BYTES, Reply};
