//! The filter of DescribeClientQuotas, with Kafka's validation.

use std::collections::BTreeMap;

use chronik_types::ErrorCode;

use super::alteration::{invalid, parse_address};
use super::{CLIENT_ID, IP, QuotaEntity, USER};
use crate::error::{ApiError, ItemResult};

const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;

/// A filter that selects quota entities.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuotaFilter {
    components: BTreeMap<&'static str, Match>,
    /// Whether the filter rejects an entity that has an entity type which `components` does not mention.
    is_strict: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Match {
    /// Matches this name; `None` matches the default entity.
    Exact(Option<String>),
    /// Matches any name, and also the default entity.
    Any,
}

impl QuotaFilter {
    /// Parses and validates the filter of a client's request. Each item of `given` is one component: its entity type,
    /// match type and name.
    pub fn parse<'a>(
        given: impl Iterator<Item = (&'a str, i8, Option<&'a str>)>,
        is_strict: bool,
    ) -> ItemResult<Self> {
        let mut components = BTreeMap::new();
        for (kind, match_type, name) in given {
            if kind.is_empty() {
                return Err(invalid("Invalid empty entity type."));
            }
            let Some(kind) = [USER, CLIENT_ID, IP].into_iter().find(|k| *k == kind) else {
                let message = format!("Unsupported entity type {kind}");
                return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
            };
            if components.contains_key(kind) {
                return Err(invalid(format!(
                    "Entity type {kind} cannot appear more than once in the filter."
                )));
            }
            components.insert(kind, parse_match(kind, match_type, name)?);
        }
        if components.contains_key(IP) && components.len() > 1 {
            return Err(invalid(
                "Invalid entity filter component combination. IP filter component should not be \
                 used with user or clientId filter component.",
            ));
        }
        Ok(Self {
            components,
            is_strict,
        })
    }

    /// Whether the filter selects this entity.
    #[must_use]
    pub fn matches(&self, entity: &QuotaEntity) -> bool {
        let parts = entity.parts();
        let matching = parts.iter().filter(|(kind, name)| {
            self.components.get(kind).is_some_and(|rule| match rule {
                Match::Exact(wanted) => wanted == name,
                Match::Any => true,
            })
        });
        matching.count() == self.components.len()
            && (!self.is_strict || parts.len() == self.components.len())
    }
}

fn parse_match(kind: &str, match_type: i8, name: Option<&str>) -> ItemResult<Match> {
    let message = match (match_type, name) {
        (MATCH_EXACT, Some(name)) => {
            // Convert an IP address to its canonical form, because it can be written in several ways and entities store
            // only that form.
            let address = parse_address(name).filter(|_| kind == IP);
            let name = address.map_or_else(|| name.to_owned(), |address| address.to_string());
            return Ok(Match::Exact(Some(name)));
        }
        (MATCH_DEFAULT, None) => return Ok(Match::Exact(None)),
        (MATCH_ANY, None) => return Ok(Match::Any),
        (MATCH_EXACT, None) => "Request specified MATCH_TYPE_EXACT, but set match string to null.",
        (MATCH_DEFAULT, Some(_)) => {
            "Request specified MATCH_TYPE_DEFAULT, but also specified a match string."
        }
        (MATCH_ANY, Some(_)) => {
            "Request specified MATCH_TYPE_SPECIFIED, but also specified a match string."
        }
        _ => return Err(invalid(format!("Unknown match type {match_type}"))),
    };
    Err(invalid(message))
}
