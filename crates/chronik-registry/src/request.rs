//! A request as it arrives over HTTP, and its query parameters.

use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;

use crate::BODY_BYTES_MAX;
use crate::error::{Code, Error};
use crate::state::Filter;

#[derive(Clone, Debug)]
pub struct Request {
    pub method: String,
    /// The path, still percent-encoded because a subject can contain a slash.
    pub path: String,
    /// The query string without the question mark, still percent-encoded.
    pub query: String,
    pub body: Vec<u8>,
    /// The current wall-clock time in milliseconds. A new version stores it as its timestamp (`ts`).
    pub now_ms: i64,
}

impl Request {
    /// Reads the body, ignoring unknown fields.
    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        if self.body.len() > BODY_BYTES_MAX {
            let message = format!("The request body is larger than {BODY_BYTES_MAX} bytes.");
            return Err(Code::BodyTooLarge.with(message));
        }
        let body = self.body.strip_prefix("\u{feff}".as_bytes());
        match body.unwrap_or(&self.body).trim_ascii() {
            b"" | b"null" => Err(Code::Unprocessable.with("The request needs a JSON body.")),
            body @ [b'{', ..] => serde_json::from_slice(body).map_err(|error| {
                Code::BadRequest.with(format!("The request body is not valid: {error}"))
            }),
            _ => Err(Code::BadRequest.with("The request body is not a JSON object.")),
        }
    }
}

/// The decoded parameters in their order.
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    pub(crate) fn parse(text: &str) -> Self {
        Self(
            form_urlencoded::parse(text.as_bytes())
                .into_owned()
                .collect(),
        )
    }

    pub(crate) fn all<'a>(&'a self, name: &'static str) -> impl Iterator<Item = &'a str> {
        let pairs = self.0.iter().filter(move |(other, _)| other == name);
        pairs.map(|(_, value)| value.as_str())
    }

    pub(crate) fn get(&self, name: &'static str) -> Option<&str> {
        self.all(name).next()
    }

    /// Reads a boolean parameter. Case is ignored, because Python clients send `True`.
    pub(crate) fn flag(&self, name: &'static str) -> bool {
        let value = self.get(name);
        value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// The version filter that the parameter `deleted` selects.
    pub(crate) fn filter(&self) -> Filter {
        if self.flag("deleted") {
            Filter::All
        } else {
            Filter::Live
        }
    }

    /// The version filter that the parameters `deleted` and `deletedOnly` select. The Python client sends the latter as
    /// `deleted_only`.
    pub(crate) fn list_filter(&self) -> Filter {
        if self.flag("deletedOnly") || self.flag("deleted_only") {
            Filter::Deleted
        } else {
            self.filter()
        }
    }

    /// Applies `offset` and `limit`. A limit of zero or less means no limit.
    pub(crate) fn page<I: Iterator>(
        &self,
        items: I,
    ) -> Result<impl Iterator<Item = I::Item>, Error> {
        let offset = self.positive("offset")?.unwrap_or(0);
        let limit = self.positive("limit")?.unwrap_or(usize::MAX);
        Ok(items.skip(offset).take(limit))
    }

    fn positive(&self, name: &'static str) -> Result<Option<usize>, Error> {
        let Some(text) = self.get(name).filter(|text| !text.is_empty()) else {
            return Ok(None);
        };
        let number: i64 = text.parse().map_err(|_| {
            Code::BadRequest.with(format!("The parameter {name} is not an integer: '{text}'"))
        })?;
        Ok(usize::try_from(number).ok().filter(|number| *number > 0))
    }
}

pub(crate) fn decode(text: &str) -> Result<String, Error> {
    match percent_decode_str(text).decode_utf8() {
        Ok(decoded) => Ok(decoded.into_owned()),
        Err(_) => Err(Code::BadRequest.with("The URL is not UTF-8 after percent-decoding.")),
    }
}
