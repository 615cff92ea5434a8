//! Why an attempt at a job has failed. A member of a share group can report this with its release or rejection.
//!
//! The reason is a code and not a text, so that a failed job stays a few bytes and holds no part of a response.
//!
//! ```text
//! 0 none, 1 timed out, 2 no response, 3 not decodable, 4 not deliverable,
//! 0x100 + exit code, 0x200 + signal, 0x400 + HTTP status
//! ```

use std::fmt;

const EXIT_CODE: i16 = 0x100;
const SIGNAL: i16 = 0x200;
const HTTP_STATUS: i16 = 0x400;
const HTTP_STATUS_MAX: u16 = 999;

/// Why an attempt has failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FailureReason {
    /// The job did not end within the worker's time limit.
    TimedOut,
    /// The receiver closed the connection without a response.
    NoResponse,
    /// The record does not match its schema, or the schema is missing.
    NotDecodable,
    /// The record's key or headers do not fit into a request or into the environment of a command.
    NotDeliverable,
    /// The command ended with this exit code.
    ExitCode(u8),
    /// This signal ended the command.
    Signal(u8),
    /// The receiver responded with this status.
    HttpStatus(u16),
}

impl FailureReason {
    /// The code of a reason, or 0.
    pub fn code(reason: Option<Self>) -> i16 {
        match reason {
            None => 0,
            Some(Self::TimedOut) => 1,
            Some(Self::NoResponse) => 2,
            Some(Self::NotDecodable) => 3,
            Some(Self::NotDeliverable) => 4,
            Some(Self::ExitCode(code)) => EXIT_CODE + i16::from(code),
            Some(Self::Signal(signal)) => SIGNAL + i16::from(signal),
            Some(Self::HttpStatus(status)) => {
                HTTP_STATUS + status.min(HTTP_STATUS_MAX).cast_signed()
            }
        }
    }

    /// Returns `None` for 0, and for a code that this release does not know.
    pub fn from_code(code: i16) -> Option<Self> {
        let byte = |base: i16| u8::try_from(code.checked_sub(base)?).ok();
        let status = || u16::try_from(code.checked_sub(HTTP_STATUS)?).ok();
        match code {
            1 => Some(Self::TimedOut),
            2 => Some(Self::NoResponse),
            3 => Some(Self::NotDecodable),
            4 => Some(Self::NotDeliverable),
            ..SIGNAL => byte(EXIT_CODE).map(Self::ExitCode),
            SIGNAL..HTTP_STATUS => byte(SIGNAL).map(Self::Signal),
            HTTP_STATUS.. => status()
                .filter(|status| *status <= HTTP_STATUS_MAX)
                .map(Self::HttpStatus),
        }
    }
}

impl fmt::Display for FailureReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TimedOut => f.write_str("timed out"),
            Self::NoResponse => f.write_str("no response"),
            Self::NotDecodable => f.write_str("the record cannot be decoded"),
            Self::NotDeliverable => f.write_str("its key or headers cannot be passed on"),
            Self::ExitCode(code) => write!(f, "exit code {code}"),
            Self::Signal(signal) => write!(f, "ended by signal {signal}"),
            Self::HttpStatus(status) => write!(f, "HTTP status {status}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FailedPage;

    #[test]
    fn every_known_code_round_trips() {
        let known = (i16::MIN..=i16::MAX).filter(|code| FailureReason::from_code(*code).is_some());
        let known: Vec<_> = known.collect();
        assert_eq!(known.len(), 4 + 256 + 256 + 1000);
        for code in known {
            assert_eq!(FailureReason::code(FailureReason::from_code(code)), code);
        }
    }

    #[test]
    fn a_stored_page_has_the_reason_beside_the_count_and_the_flags() {
        let stored = b"\x04\x02\xa2\x81\x80\xfd\x02\x0e";
        let page = FailedPage::parse(5, stored).unwrap();
        let [(offsets, failure)] = &page.ranges()[..] else {
            panic!("{page:?}");
        };
        assert_eq!(*offsets, 7..8);
        assert_eq!(
            (failure.count, failure.is_rejected, failure.reason),
            (10, true, Some(FailureReason::HttpStatus(500)))
        );
        assert_eq!(page.bytes(), &stored[..]);
    }
}
