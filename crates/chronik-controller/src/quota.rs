//! Client quotas as the metadata log stores them, and Kafka's precedence among them.
//!
//! ```text
//! entity: 0, user option name, client id option name | 1, address option string
//! name:   option string; none is the default entity
//! values: list of (key u8, value f64)
//! ```
//! Client quotas need level 3 of `chronik.version`.
//! Out of scope: measuring and throttling, which each broker does for itself.

mod alteration;
mod filter;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use chronik_types::codec::{DecodeError, Reader, Writer};
use imbl::OrdMap;

pub(crate) use self::alteration::parse_address;
pub use self::alteration::{AlterClientQuotas, QuotaAlteration};
pub use self::filter::QuotaFilter;

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";

/// All quotas of a cluster. Cheap to clone.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClientQuotas(OrdMap<QuotaEntity, QuotaValues>);

/// The quota that applies to a client, and whether its usage is tracked per user, per client id, or both.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct ResolvedQuota {
    /// The configured value; positive and finite.
    pub limit: f64,
    /// Whether each user has its own bucket.
    pub is_per_user: bool,
    /// Whether each client id has its own bucket.
    pub is_per_client_id: bool,
}

impl ClientQuotas {
    /// Whether no quota is set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of entities that have a quota.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// The quotas of exactly this entity.
    #[must_use]
    pub fn get(&self, entity: &QuotaEntity) -> QuotaValues {
        self.0.get(entity).copied().unwrap_or_default()
    }

    /// Every entity with its quotas.
    pub fn iter(&self) -> impl Iterator<Item = (&QuotaEntity, &QuotaValues)> {
        self.0.iter()
    }

    /// Resolves one client's quota for each key in [`QuotaKey::ALL`]. The most specific entity that sets a key
    /// determines its quota.
    #[must_use]
    pub fn resolve(
        &self,
        user: &Arc<str>,
        client_id: &Arc<str>,
    ) -> [Option<ResolvedQuota>; QuotaKey::ALL.len()] {
        let by_precedence = |name: &Arc<str>| {
            let named = QuotaName::Named(Arc::clone(name));
            [Some(named), Some(QuotaName::Default), None]
        };
        let mut resolved = [None; QuotaKey::ALL.len()];
        for user in by_precedence(user) {
            for client_id in by_precedence(client_id) {
                let is_per_user = user.is_some();
                let is_per_client_id = client_id.is_some();
                let user = user.clone();
                for (key, limit) in self.get(&QuotaEntity::Client { user, client_id }).iter() {
                    resolved[key as usize].get_or_insert(ResolvedQuota {
                        limit,
                        is_per_user,
                        is_per_client_id,
                    });
                }
            }
        }
        resolved
    }

    /// The `connection_creation_rate` of an IP address, or the default rate if the address has none of its own.
    #[must_use]
    pub fn connection_rate(&self, address: IpAddr) -> Option<f64> {
        let of = |address| {
            let values = self.get(&QuotaEntity::Ip(address));
            values.get(QuotaKey::ConnectionCreationRate)
        };
        of(Some(address)).or_else(|| of(None))
    }

    pub(crate) fn set(&mut self, entity: &QuotaEntity, values: QuotaValues) {
        if values.is_empty() {
            self.0.remove(entity)
        } else {
            self.0.insert(entity.clone(), values)
        };
    }
}

/// The entity that a quota is set for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum QuotaEntity {
    /// A user, a client id, or a client id of a user. At least one part is present.
    Client {
        /// The name of the principal, without its type.
        user: Option<QuotaName>,
        /// The `client.id` in request headers.
        client_id: Option<QuotaName>,
    },
    /// One IP address. `None` is the default entity, which applies to each address separately.
    Ip(Option<IpAddr>),
}

/// A user or client id in an entity.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum QuotaName {
    /// The default entity, which applies to every name without a quota of its own.
    Default,
    /// Exactly this name.
    Named(Arc<str>),
}

impl QuotaName {
    fn of(name: Option<&str>) -> Self {
        name.map_or(Self::Default, |name| Self::Named(name.into()))
    }

    fn as_str(&self) -> Option<&str> {
        match self {
            Self::Default => None,
            Self::Named(name) => Some(name),
        }
    }
}

impl QuotaEntity {
    /// Returns the entity as pairs of Kafka entity type and name. A name of `None` stands for the default entity.
    #[must_use]
    pub fn parts(&self) -> Vec<(&'static str, Option<String>)> {
        match self {
            Self::Client { user, client_id } => [(USER, user), (CLIENT_ID, client_id)]
                .into_iter()
                .filter_map(|(kind, name)| Some((kind, name.as_ref()?.as_str().map(str::to_owned))))
                .collect(),
            Self::Ip(address) => vec![(IP, address.map(|address| address.to_string()))],
        }
    }

    pub(crate) fn write(&self, w: &mut Writer) {
        match self {
            Self::Client { user, client_id } => {
                w.u8(0);
                for name in [user, client_id] {
                    w.option(name.as_ref(), |w, name| {
                        w.option(name.as_str(), Writer::str);
                    });
                }
            }
            Self::Ip(address) => {
                w.u8(1);
                w.option(*address, |w, address| w.str(&address.to_string()));
            }
        }
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let invalid = || DecodeError::Invalid {
            what: "quota entity",
        };
        let name = |r: &mut Reader<'_>| Ok(QuotaName::of(r.option(Reader::str)?.as_deref()));
        match r.u8()? {
            0 => match (r.option(name)?, r.option(name)?) {
                (None, None) => Err(invalid()),
                (user, client_id) => Ok(Self::Client { user, client_id }),
            },
            1 => r
                .option(|r| r.str()?.parse().map_err(|_| invalid()))
                .map(Self::Ip),
            _ => Err(invalid()),
        }
    }
}

impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.parts().into_iter();
        let parts = parts.map(|(kind, name)| match name {
            Some(name) => format!("{kind}={name}"),
            None => format!("{kind}=<default>"),
        });
        f.write_str(&parts.collect::<Vec<_>>().join(","))
    }
}

/// A kind of quota. The discriminants are stored in the metadata log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum QuotaKey {
    /// Bytes of Produce requests per second.
    ProducerByteRate = 0,
    /// Bytes of Fetch responses per second.
    ConsumerByteRate = 1,
    /// The time spent on requests, as a percentage of one thread.
    RequestPercentage = 2,
    /// Partitions created or deleted per second.
    ControllerMutationRate = 3,
    /// New connections per second. This is the only kind of quota that an IP address can have.
    ConnectionCreationRate = 4,
}

impl QuotaKey {
    /// Every key, in the order of the discriminants.
    pub const ALL: [Self; 5] = [
        Self::ProducerByteRate,
        Self::ConsumerByteRate,
        Self::RequestPercentage,
        Self::ControllerMutationRate,
        Self::ConnectionCreationRate,
    ];

    /// The key's name in Kafka.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ProducerByteRate => "producer_byte_rate",
            Self::ConsumerByteRate => "consumer_byte_rate",
            Self::RequestPercentage => "request_percentage",
            Self::ControllerMutationRate => "controller_mutation_rate",
            Self::ConnectionCreationRate => "connection_creation_rate",
        }
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let key = Self::ALL.get(usize::from(r.u8()?));
        key.copied()
            .ok_or(DecodeError::Invalid { what: "quota key" })
    }
}

/// A quota's value, which is positive and finite. It is never NaN, so the type can implement `Eq`.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct QuotaValue(f64);

impl Eq for QuotaValue {}

impl QuotaValue {
    /// Returns `None` unless the value is positive and finite.
    #[must_use]
    pub fn new(value: f64) -> Option<Self> {
        (value.is_finite() && value > 0.0).then_some(Self(value))
    }

    /// The value as an `f64`.
    #[must_use]
    pub const fn get(self) -> f64 {
        self.0
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Self::new(f64::from_bits(r.u64()?)).ok_or(DecodeError::Invalid {
            what: "quota value",
        })
    }
}

/// The quotas of one entity.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct QuotaValues([Option<QuotaValue>; QuotaKey::ALL.len()]);

impl QuotaValues {
    /// The value of one key.
    #[must_use]
    pub fn get(&self, key: QuotaKey) -> Option<f64> {
        self.0[key as usize].map(QuotaValue::get)
    }

    /// Sets or removes one key.
    pub const fn set(&mut self, key: QuotaKey, value: Option<QuotaValue>) {
        self.0[key as usize] = value;
    }

    /// Whether no key is set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    /// The keys that are set, with their values.
    pub fn iter(&self) -> impl Iterator<Item = (QuotaKey, f64)> {
        let keys = QuotaKey::ALL.into_iter();
        keys.filter_map(|key| Some((key, self.get(key)?)))
    }

    pub(crate) fn write(&self, w: &mut Writer) {
        w.count(self.iter().count());
        for (key, value) in self.iter() {
            w.u8(key as u8);
            w.u64(value.to_bits());
        }
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut values = Self::default();
        for (key, value) in r.list(|r| Ok((QuotaKey::read(r)?, QuotaValue::read(r)?)))? {
            values.set(key, Some(value));
        }
        Ok(values)
    }
}
