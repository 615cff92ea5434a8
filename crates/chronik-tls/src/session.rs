//! The state of one TLS connection, without I/O, on rustls's unbuffered API.
//!
//! The caller provides the buffers, so a session holds no buffer between complete records.

use std::io;

use rustls::client::UnbufferedClientConnection;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, UnbufferedStatus};
use rustls::{CommonState, Error};
use tokio::io::ReadBuf;

/// The maximum plaintext size of one TLS record.
pub const RECORD_BYTES: usize = 16 << 10;
/// The maximum number of bytes that a TLS record adds to its plaintext, for the supported cipher suites.
pub(crate) const RECORD_OVERHEAD: usize = 29;
/// The maximum size of an incomplete record or handshake message. Java's limit for a message is 32 KiB.
pub(crate) const INCOMING_BYTES_MAX: usize = 36 << 10;
/// The maximum size of the alerts and key updates that may wait for the next write.
pub(crate) const CONTROL_BYTES_MAX: usize = 1 << 10;

/// The rustls connection of a client or a server.
pub(crate) enum Engine {
    Client(Box<UnbufferedClientConnection>),
    Server(Box<UnbufferedServerConnection>),
}

/// One side of a TLS connection.
pub(crate) struct Session {
    engine: Engine,
    /// Received bytes that are not processed yet.
    pub(crate) incoming: Vec<u8>,
    pub(crate) output: Output,
    /// The first error; nothing is processed after it.
    failure: Option<Error>,
}

/// The output from processing received records.
#[derive(Default)]
pub(crate) struct Output {
    /// The decrypted bytes that did not fit in the reader's buffer. The bytes from `plaintext_start` on have not been
    /// read yet.
    plaintext: Vec<u8>,
    plaintext_start: usize,
    /// Handshake messages and alerts, which must be sent before any later record.
    pub(crate) control: Vec<u8>,
    pub(crate) is_peer_closed: bool,
}

/// What to do once all received records are processed.
enum Then<'a> {
    Nothing,
    Encrypt(&'a [u8], &'a mut [u8]),
    Close(&'a mut [u8]),
}

impl Session {
    pub(crate) fn new(engine: Engine) -> Self {
        Self {
            engine,
            incoming: Vec::new(),
            output: Output::default(),
            failure: None,
        }
    }

    pub(crate) fn state(&self) -> &CommonState {
        match &self.engine {
            Engine::Client(connection) => connection,
            Engine::Server(connection) => connection,
        }
    }

    /// Processes [`Self::incoming`] during the handshake.
    pub(crate) fn advance(&mut self) -> Result<(), Error> {
        self.run_on_incoming(Then::Nothing).map(drop)
    }

    /// Decrypts `bytes` into `to`. `bytes` must begin with the contents of [`Self::incoming`]. Unprocessed input, and
    /// plaintext that does not fit in `to`, are buffered in the session.
    pub(crate) fn decrypt(&mut self, bytes: &mut [u8], to: &mut ReadBuf<'_>) -> io::Result<()> {
        let (consumed, _) = self.run(bytes, to, Then::Nothing).map_err(invalid)?;
        self.incoming = bytes[consumed..].to_vec();
        if self.output.control.len() > CONTROL_BYTES_MAX {
            Err(io::Error::other(
                "the peer sends too many TLS control messages",
            ))
        } else {
            Ok(())
        }
    }

    /// Encrypts `plain` into `to`; returns the length of the records.
    pub(crate) fn encrypt(&mut self, plain: &[u8], to: &mut [u8]) -> io::Result<usize> {
        self.run_on_incoming(Then::Encrypt(plain, to))
            .map_err(invalid)
    }

    /// Writes `close_notify` into `to`; returns its length.
    pub(crate) fn close(&mut self, to: &mut [u8]) -> io::Result<usize> {
        self.run_on_incoming(Then::Close(to)).map_err(invalid)
    }

    /// Runs the state machine on `incoming`. rustls refers to the fragments of a handshake message by position, so it
    /// must be given that buffer on every call.
    fn run_on_incoming(&mut self, then: Then<'_>) -> Result<usize, Error> {
        let mut incoming = std::mem::take(&mut self.incoming);
        let (consumed, written) = self.run(&mut incoming, &mut ReadBuf::new(&mut []), then)?;
        if consumed < incoming.len() {
            incoming.drain(..consumed);
            self.incoming = incoming;
        }
        Ok(written)
    }

    /// Returns the number of bytes consumed from `bytes`, and the number of bytes that `then` wrote.
    fn run(
        &mut self,
        bytes: &mut [u8],
        to: &mut ReadBuf<'_>,
        mut then: Then<'_>,
    ) -> Result<(usize, usize), Error> {
        let mut consumed = 0;
        // After a failure, keep looping only until rustls has produced the alert that reports the failure to the peer.
        while self.failure.is_none() || self.state().wants_write() {
            let rest = &mut bytes[consumed..];
            let (discard, step) = match &mut self.engine {
                Engine::Client(end) => {
                    self.output
                        .step(end.process_tls_records(rest), to, &mut then)
                }
                Engine::Server(end) => {
                    self.output
                        .step(end.process_tls_records(rest), to, &mut then)
                }
            };
            consumed += discard;
            match (step, &self.failure) {
                (Ok(None), _) => {}
                (Ok(Some(written)), None) => return Ok((consumed, written)),
                (Err(error), None) => self.failure = Some(error),
                (_, Some(_)) => break,
            }
        }
        Err(self.failure.clone().expect("only a failure ends the loop"))
    }
}

impl Output {
    /// Moves buffered plaintext into `to`.
    pub(crate) fn read(&mut self, to: &mut ReadBuf<'_>) {
        let kept = &self.plaintext[self.plaintext_start..];
        let count = kept.len().min(to.remaining());
        to.put_slice(&kept[..count]);
        self.plaintext_start += count;
        if self.plaintext_start == self.plaintext.len() {
            self.plaintext = Vec::new();
            self.plaintext_start = 0;
        }
    }

    /// Handles one rustls state. Returns the number of bytes to discard and, if this was the last state, the number of
    /// bytes written.
    fn step<Data>(
        &mut self,
        status: UnbufferedStatus<'_, '_, Data>,
        to: &mut ReadBuf<'_>,
        then: &mut Then<'_>,
    ) -> (usize, Result<Option<usize>, Error>) {
        let UnbufferedStatus { mut discard, state } = status;
        let general = |error: &dyn std::error::Error| Error::General(error.to_string());
        let handle = || match (state?, then) {
            (ConnectionState::ReadTraffic(mut traffic), _) => {
                while let Some(record) = traffic.next_record().transpose()? {
                    discard += record.discard;
                    let (fitting, rest) = record
                        .payload
                        .split_at(record.payload.len().min(to.remaining()));
                    to.put_slice(fitting);
                    self.plaintext.extend_from_slice(rest);
                }
                Ok(None)
            }
            (ConnectionState::EncodeTlsData(mut data), _) => {
                let start = self.control.len();
                if let Err(EncodeError::InsufficientSize(size)) = data.encode(&mut []) {
                    self.control.resize(start + size.required_size, 0);
                    data.encode(&mut self.control[start..])
                        .map_err(|error| general(&error))?;
                }
                Ok(None)
            }
            (ConnectionState::TransmitTlsData(data), _) => {
                data.done();
                Ok(None)
            }
            (ConnectionState::PeerClosed, _) => {
                self.is_peer_closed = true;
                Ok(None)
            }
            (ConnectionState::WriteTraffic(mut traffic), Then::Encrypt(plain, records)) => {
                let (start, rest) = self.flush_control(records)?;
                let written = traffic
                    .encrypt(plain, rest)
                    .map_err(|error| general(&error))?;
                Ok(Some(start + written))
            }
            (ConnectionState::WriteTraffic(mut traffic), Then::Close(records)) => {
                let (start, rest) = self.flush_control(records)?;
                let written = traffic
                    .queue_close_notify(rest)
                    .map_err(|error| general(&error))?;
                Ok(Some(start + written))
            }
            (_, Then::Encrypt(..)) => Err(Error::General("the connection is closed".to_owned())),
            _ => Ok(Some(0)),
        };
        let step = handle();
        (discard, step)
    }

    /// Moves the control messages to the start of `records`. Returns their length and the rest of the buffer.
    fn flush_control<'a>(&mut self, records: &'a mut [u8]) -> Result<(usize, &'a mut [u8]), Error> {
        let control = std::mem::take(&mut self.control);
        let split = records.split_at_mut_checked(control.len());
        let (start, rest) = split.ok_or(Error::EncryptError)?;
        start.copy_from_slice(&control);
        Ok((control.len(), rest))
    }
}

fn invalid(error: Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
