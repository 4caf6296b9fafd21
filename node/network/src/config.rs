//! Configuration of a node's network.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};

use api::ip_range::IpRange;

use super::NetworkError;

/// Longest name of a node instance: an interface name has 15 characters, and eight of them distinguish pods.
pub(crate) const NAME_MAX: usize = 7;

/// Configuration of [`crate::Network`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkConfig {
    /// Directory for pinned network namespaces (`netns/<pod uid>`) and the allocation file.
    pub run: PathBuf,
    /// Ranges of this node's pods, one per family, if they are known beforehand; otherwise
    /// [`crate::Network::set_nodes`] sets them. The first address of a range is the node's own.
    pub pod_cidrs: Vec<IpRange>,
    /// Cluster addresses of Services, one range per family.
    pub service_cidrs: Vec<IpRange>,
    /// Short name of this node instance, at most seven lower-case letters and digits: prefix of its interfaces, and
    /// name of its nftables tables.
    pub name: String,
    /// MTU of the interfaces of new pods; that of Ethernet if absent.
    pub pod_mtu: Option<u32>,
}

impl NetworkConfig {
    pub(crate) fn validate(&self) -> Result<(), NetworkError> {
        let plain = self.name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
        if !plain || !self.name.starts_with(|c: char| c.is_ascii_lowercase()) || self.name.len() > NAME_MAX {
            return Err(NetworkError::Invalid(format!(
                "network name {:?} must be a letter and up to {} letters or digits, lower-case",
                self.name,
                NAME_MAX - 1
            )));
        }
        for range in self.pod_cidrs.iter().chain(&self.service_cidrs) {
            if range.prefix_length > range.address_bits() - 2 {
                return Err(NetworkError::Invalid(format!("CIDR {range} is too small: it has no usable addresses")));
            }
        }
        Ok(())
    }

    /// Directory of the pinned network namespaces.
    pub(crate) fn netns_dir(&self) -> PathBuf {
        Self::netns_dir_in(&self.run)
    }

    /// The same, from the run directory alone.
    pub(crate) fn netns_dir_in(run: &Path) -> PathBuf {
        run.join("netns")
    }

    /// Path of the allocation file.
    pub(crate) fn allocation_file(&self) -> PathBuf {
        Self::allocation_file_in(&self.run)
    }

    /// The same, from the run directory alone.
    pub(crate) fn allocation_file_in(run: &Path) -> PathBuf {
        run.join("allocations.json")
    }

    /// Returns the configured ranges of Services and the added ones, each once.
    pub(crate) fn service_ranges(&self, added: &[IpRange]) -> Vec<IpRange> {
        let mut ranges = self.service_cidrs.clone();
        for range in added {
            if !ranges.contains(range) {
                ranges.push(*range);
            }
        }
        ranges
    }

    /// Returns the node's own address in each range of pods, which it uses as the source towards pods.
    pub(crate) fn node_addresses(&self) -> Vec<IpAddr> {
        node_addresses(&self.pod_cidrs)
    }
}

/// Returns the addresses that a node with these ranges of pods has among them.
#[must_use]
pub fn node_addresses(ranges: &[IpRange]) -> Vec<IpAddr> {
    ranges.iter().map(|range| nth(*range, 1)).collect()
}

/// Returns the `n`th address of a range.
pub(crate) fn nth(IpRange { address, prefix_length: length }: IpRange, n: u128) -> IpAddr {
    match address {
        IpAddr::V4(base) => {
            let mask = u32::MAX.checked_shl(32 - u32::from(length)).unwrap_or(0);
            let low = u32::try_from(n & u128::from(!mask)).unwrap_or(0);
            IpAddr::V4(Ipv4Addr::from_bits(base.to_bits() & mask | low))
        }
        IpAddr::V6(base) => {
            let mask = u128::MAX.checked_shl(128 - u32::from(length)).unwrap_or(0);
            IpAddr::V6(Ipv6Addr::from_bits(base.to_bits() & mask | n & !mask))
        }
    }
}
