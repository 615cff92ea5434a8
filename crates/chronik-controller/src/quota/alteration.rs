//! The entries of AlterClientQuotas, with Kafka's validation.
//!
//! ```text
//! request: list of (entity, list of (key u8, value option f64)), validate only bool
//! ```
//! Out of scope: host names for the `ip` entity, which would need DNS and could differ between nodes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use chronik_types::ErrorCode;
use chronik_types::codec::{DecodeError, Reader, Writer};

use super::{CLIENT_ID, IP, QuotaEntity, QuotaKey, QuotaName, QuotaValue, USER};
use crate::error::{ApiError, ItemResult};

/// The maximum length in bytes of a user name or client id in an entity.
const NAME_BYTES_MAX: usize = 512;

/// Kafka's AlterClientQuotas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterClientQuotas {
    /// One entry per entity.
    pub entries: Vec<QuotaAlteration>,
    /// Whether to validate the request without applying it.
    pub validate_only: bool,
}

/// The changes to one entity's quotas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuotaAlteration {
    /// The entity.
    pub entity: QuotaEntity,
    /// The new values; `None` removes the key.
    pub changes: Vec<(QuotaKey, Option<QuotaValue>)>,
}

impl QuotaAlteration {
    /// Parses and validates one entry of a client's request. `entity` has pairs of entity type and name, where a name
    /// of `None` is the default entity. `ops` has pairs of quota key and value, where a value of `None` removes the
    /// key.
    pub fn parse<'a>(
        entity: impl Iterator<Item = (&'a str, Option<&'a str>)>,
        ops: impl Iterator<Item = (&'a str, Option<f64>)>,
    ) -> ItemResult<Self> {
        let entity = parse_entity(entity)?;
        let is_ip = matches!(entity, QuotaEntity::Ip(_));
        let mut seen = BTreeSet::new();
        let mut changes = Vec::new();
        for (name, value) in ops {
            if !seen.insert(name) {
                return Err(invalid(format!("Duplicate quota key {name}")));
            }
            let key = QuotaKey::ALL.into_iter().find(|key| key.name() == name);
            let key = key.filter(|key| is_ip == (*key == QuotaKey::ConnectionCreationRate));
            match (key, value) {
                (Some(key), Some(value)) => changes.push((key, Some(parse_value(key, value)?))),
                (Some(key), None) => changes.push((key, None)),
                (None, Some(_)) => {
                    return Err(invalid(format!("Invalid configuration key {name}")));
                }
                // Removing an unknown key is ignored, because Kafka does not validate the name when it removes a key
                // that is not set.
                (None, None) => {}
            }
        }
        Ok(Self { entity, changes })
    }
}

fn parse_entity<'a>(
    parts: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> ItemResult<QuotaEntity> {
    let mut user = None;
    let mut client_id = None;
    let mut ip = None;
    for (kind, name) in parts {
        let slot = match kind {
            USER => &mut user,
            CLIENT_ID => &mut client_id,
            IP => &mut ip,
            _ => {
                let message = format!("Unhandled client quota entity type: {kind}");
                return Err(invalid(message));
            }
        };
        if name == Some("") {
            return Err(invalid(format!("Empty {kind} not supported")));
        }
        if name.is_some_and(|name| name.len() > NAME_BYTES_MAX) {
            let message = format!("A {kind} with a quota has at most {NAME_BYTES_MAX} bytes.");
            return Err(invalid(message));
        }
        // If an entity type appears twice, the last name wins, as in Kafka.
        *slot = Some(name);
    }
    match (user.map(QuotaName::of), client_id.map(QuotaName::of), ip) {
        (None, None, None) => Err(invalid("Invalid empty client quota entity")),
        (user, client_id, None) => Ok(QuotaEntity::Client { user, client_id }),
        (None, None, Some(None)) => Ok(QuotaEntity::Ip(None)),
        (None, None, Some(Some(text))) => match parse_address(text) {
            Some(address) => Ok(QuotaEntity::Ip(Some(address))),
            None => Err(invalid(format!(
                "{text} is not a valid IP address; host names are not supported."
            ))),
        },
        (_, _, Some(_)) => Err(invalid(
            "Invalid quota entity combination, IP entity should not be combined with User or \
             ClientId",
        )),
    }
}

/// Parses an IPv4 or IPv6 address (the latter optionally in brackets) into the canonical form that connections use.
pub(crate) fn parse_address(text: &str) -> Option<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|t| t.strip_suffix(']'));
    let address: IpAddr = bare.unwrap_or(text).parse().ok()?;
    Some(address.to_canonical())
}

fn parse_value(key: QuotaKey, value: f64) -> ItemResult<QuotaValue> {
    let name = key.name();
    let integer = match key {
        QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => {
            Some((i64::MAX as f64, "a LONG"))
        }
        QuotaKey::ConnectionCreationRate => Some((f64::from(i32::MAX), "an INT")),
        QuotaKey::RequestPercentage | QuotaKey::ControllerMutationRate => None,
    };
    let message = match (QuotaValue::new(value), integer) {
        (None, _) if value <= 0.0 => format!("Quota {name} must be greater than 0"),
        (_, Some((max, kind))) if value > max => {
            format!("Proposed value for {name} is too large for {kind}.")
        }
        (None, _) => format!("Quota {name} must be a finite number"),
        (Some(_), Some(_)) if value.fract() > 1e-6 => {
            format!("{name} cannot be a fractional value.")
        }
        (Some(value), _) => return Ok(value),
    };
    Err(invalid(message))
}

pub(super) fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, message)
}

impl AlterClientQuotas {
    pub(crate) fn write(&self, w: &mut Writer) {
        w.list(self.entries.iter(), |w, entry| {
            entry.entity.write(w);
            w.list(entry.changes.iter(), |w, (key, value)| {
                w.u8(*key as u8);
                w.option(*value, |w, value| w.u64(value.get().to_bits()));
            });
        });
        w.bool(self.validate_only);
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let entry = |r: &mut Reader<'_>| {
            Ok(QuotaAlteration {
                entity: QuotaEntity::read(r)?,
                changes: r.list(|r| Ok((QuotaKey::read(r)?, r.option(QuotaValue::read)?)))?,
            })
        };
        Ok(Self {
            entries: r.list(entry)?,
            validate_only: r.bool()?,
        })
    }
}
