//! The addresses from which a node downloads the URL sources of Spin images.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// Addresses of clouds' metadata services that are not link-local: AWS and Google over IPv6, and Alibaba.
const METADATA_SERVICES: [IpAddr; 3] = [
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
];

/// The local addresses that URL sources may have. All addresses that are not local are allowed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>", into = "Vec<String>")]
pub struct SourceRanges(Vec<IpNet>);

/// An item of [`SourceRanges`] that is invalid.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} in allowedSpinSourceRanges is not a CIDR range, such as 127.0.0.1/32")]
pub struct InvalidSourceRange(String);

impl TryFrom<Vec<String>> for SourceRanges {
    type Error = InvalidSourceRange;

    fn try_from(texts: Vec<String>) -> Result<Self, Self::Error> {
        let ranges = texts.into_iter().map(|text| text.parse().map_err(|_| InvalidSourceRange(text)));
        ranges.collect::<Result<_, _>>().map(Self)
    }
}

impl From<SourceRanges> for Vec<String> {
    fn from(ranges: SourceRanges) -> Self {
        ranges.0.iter().map(ToString::to_string).collect()
    }
}

impl SourceRanges {
    /// Returns whether a source may have an address, given the node's current addresses.
    pub(super) fn filter(&self) -> io::Result<impl Fn(IpAddr) -> bool + Send + Sync> {
        let addresses = nix::ifaddrs::getifaddrs()?.filter_map(|interface| {
            let address = interface.address?;
            let version4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
            version4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
        });
        let own: Vec<IpAddr> = addresses.collect();
        Ok(move |address: IpAddr| self.allows(address, &own))
    }

    fn allows(&self, address: IpAddr, own: &[IpAddr]) -> bool {
        let address = destination(address);
        let is_special = match address {
            // Linux connects to itself for 0.0.0.0.
            IpAddr::V4(address) => address.octets()[0] == 0 || address.is_link_local(),
            IpAddr::V6(address) => address.is_unspecified() || address.is_unicast_link_local(),
        };
        let is_local =
            is_special || address.is_loopback() || own.contains(&address) || METADATA_SERVICES.contains(&address);
        !is_local || self.0.iter().any(|range| range.contains(&address))
    }
}

/// Returns the IPv4 address that an IPv4-mapped or NAT64 address (RFC 6052) stands for, and any other address as it is.
fn destination(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(address) if address.segments().starts_with(&[0x64, 0xff9b, 0, 0, 0, 0]) => {
            let [.., a, b, c, d] = address.octets();
            IpAddr::from([a, b, c, d])
        }
        _ => address.to_canonical(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(ranges: &[&str], address: &str) -> bool {
        let ranges = SourceRanges::try_from(ranges.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
        ranges.allows(address.parse().unwrap(), &["192.0.2.7", "2001:db8::7"].map(|own| own.parse().unwrap()))
    }

    #[test]
    fn local_addresses_need_a_range_in_any_spelling() {
        let version4 = ["127.0.0.1", "127.9.9.9", "0.0.0.0", "169.254.7.7", "192.0.2.7"];
        let spellings =
            version4.iter().flat_map(|it| [(*it).to_owned(), format!("::ffff:{it}"), format!("64:ff9b::{it}")]);
        for address in spellings.chain(["::1", "::", "fe80::7", "2001:db8::7"].map(str::to_owned)) {
            assert!(!allows(&["10.0.0.0/8"], &address), "{address}");
            assert!(allows(&["0.0.0.0/0", "::/0"], &address), "{address}");
        }
        for address in ["192.0.2.8", "10.0.0.1", "::ffff:192.0.2.8", "64:ff9b::192.0.2.8", "2001:db8::8"] {
            assert!(allows(&[], address), "{address}");
        }
        assert!(allows(&["127.0.0.1/32"], "127.0.0.1") && !allows(&["127.0.0.1/32"], "127.0.0.2"));
        assert!(SourceRanges::try_from(vec!["localhost".to_owned()]).is_err());
    }
}
