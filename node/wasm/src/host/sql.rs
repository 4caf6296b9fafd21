//! SQL interfaces.

use super::HostInterface;

pub(super) const INTERFACES: &[HostInterface] = &[];
