//! The client addresses that the host of an ACL stands for.

use core::net::IpAddr;

use super::WILDCARD;

/// Whether the host of an ACL is an IP address, a network in CIDR notation, or the wildcard.
#[must_use]
pub fn is_address_range(host: &str) -> bool {
    Network::parse(host).is_some()
}

/// A range of addresses. An IPv4 address is held as its IPv4-mapped IPv6 address.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Network {
    /// The prefix length. It is the first field so that networks sort by it, which lets a lookup step from one prefix
    /// length to the next.
    pub(super) prefix_len: u8,
    /// The network address. The bits after the prefix are zero.
    bits: u128,
}

impl Network {
    /// Parses the host of an ACL. Returns `None` for text that matches no address, such as a host name.
    pub(super) fn parse(host: &str) -> Option<Self> {
        if host == WILDCARD {
            return Some(Self {
                prefix_len: 0,
                bits: 0,
            });
        }
        let Some((address, prefix_len)) = host.split_once('/') else {
            return Some(Self::around(host.parse().ok()?, 128));
        };
        let address: IpAddr = address.parse().ok()?;
        let offset = if address.is_ipv4() { 96 } else { 0 };
        let prefix_len = prefix_len.parse::<u8>().ok()?.checked_add(offset)?;
        (prefix_len <= 128).then(|| Self::around(address, prefix_len))
    }

    /// The network with this prefix length, at most 128, that contains the address.
    pub(super) fn around(address: IpAddr, prefix_len: u8) -> Self {
        let address = match address {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => address,
        };
        let host_bits = u128::MAX.checked_shr(prefix_len.into()).unwrap_or(0);
        Self {
            prefix_len,
            bits: u128::from(address) & !host_bits,
        }
    }
}
