//! Limits on the requests of each client address, like `limit_req` with `nodelay` and `limit_conn` of nginx.
//!
//! Rates use the generic cell rate algorithm: each admitted request moves a client's due time one interval ahead, and a
//! client whose due time is more than a burst ahead of the clock is rejected.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::ingress::annotations::RateLimits;
use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};

/// Maximum number of pairs of Ingress and client whose rates a node remembers. Each takes about 150 bytes.
const CLIENTS_MAX: usize = 100_000;
/// The periods of `limit-rps` and `limit-rpm`.
const PERIODS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(60)];

/// The limits that all rules of one Ingress share.
#[derive(Debug)]
pub struct IngressLimits {
    ingress: Arc<str>,
    limits: RateLimits,
}

impl IngressLimits {
    /// Returns `None` if nothing is limited.
    pub(crate) fn new(namespace: &str, name: &str, limits: RateLimits) -> Option<Self> {
        let is_limited = [limits.per_second, limits.per_minute, limits.connections] != [0; 3];
        is_limited.then(|| Self { ingress: format!("{namespace}/{name}").into(), limits })
    }
}

/// The limit that a request exceeds.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LimitExceeded {
    #[error("this IP address exceeds the rate limit of the Ingress; try again later")]
    Rate,
    #[error("this IP address has more concurrent requests than the Ingress allows; try again later")]
    Connections,
}

/// An Ingress and the address of a client.
type ClientKey = (Arc<str>, IpAddr);

/// The usage of all clients. It outlives the routing tables, so that a change of endpoints resets no limit.
#[derive(Debug)]
pub(crate) struct RateLimiter(Mutex<Usage>);

#[derive(Debug)]
struct Usage {
    /// The due time for each of [`PERIODS`]. The rates are part of the key, so that new ones apply at once.
    due: LruCache<(ClientKey, [u32; 2]), [Instant; 2]>,
    /// Numbers of requests in progress. The proxy's limit on connections and streams bounds its size.
    active: BTreeMap<ClientKey, u32>,
}

/// A request that counts against `limit-connections` until this is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    limiter: Arc<RateLimiter>,
    client: ClientKey,
}

impl RateLimiter {
    pub(crate) fn new() -> Arc<Self> {
        // A cache with a capacity would allocate it on nodes without any limit, too.
        Arc::new(Self(Mutex::new(Usage { due: LruCache::unbounded(), active: BTreeMap::new() })))
    }

    /// Counts a request, unless it exceeds a limit.
    pub(crate) fn admit(
        self: &Arc<Self>,
        limits: Option<&IngressLimits>,
        address: IpAddr,
        now: Instant,
    ) -> Result<Option<Permit>, LimitExceeded> {
        let Some(IngressLimits { ingress, limits }) = limits else { return Ok(None) };
        if limits.exempt.iter().any(|range| range.contains(address)) {
            return Ok(None);
        }

        let client = (Arc::clone(ingress), address);
        let mut usage = self.lock();
        usage.charge(&client, limits, now)?;
        if limits.connections == 0 {
            return Ok(None);
        }

        let active = usage.active.entry(client.clone()).or_default();
        if *active >= limits.connections {
            return Err(LimitExceeded::Connections);
        }
        *active += 1;
        Ok(Some(Permit { limiter: Arc::clone(self), client }))
    }

    fn lock(&self) -> MutexGuard<'_, Usage> {
        self.0.lock()
    }
}

impl Usage {
    /// Charges a request to both rates, or to neither.
    fn charge(&mut self, client: &ClientKey, limits: &RateLimits, now: Instant) -> Result<(), LimitExceeded> {
        let rates = [limits.per_second, limits.per_minute];
        if rates == [0; 2] {
            return Ok(());
        }

        let key = (client.clone(), rates);
        let mut times = self.due.get(&key).copied().unwrap_or([now; 2]);
        for ((due, period), rate) in times.iter_mut().zip(PERIODS).zip(rates).filter(|(_, rate)| *rate > 0) {
            let ahead = due.saturating_duration_since(now);
            if ahead > period * limits.burst_multiplier {
                return Err(LimitExceeded::Rate);
            }
            *due = now + ahead + period / rate;
        }
        self.due.put(key, times);

        let has_idle_client = self.due.peek_lru().is_some_and(|(_, times)| times.iter().all(|due| *due <= now));
        if has_idle_client || self.due.len() > CLIENTS_MAX {
            self.due.pop_lru();
        }
        Ok(())
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut usage = self.limiter.lock();
        match usage.active.get_mut(&self.client) {
            Some(active) if *active > 1 => *active -= 1,
            _ => drop(usage.active.remove(&self.client)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

    #[test]
    fn a_burst_is_followed_by_the_rate_and_rejected_requests_cost_nothing() {
        let (limiter, start) = (RateLimiter::new(), Instant::now());
        for (name, per_minute, expected) in [("a", 0, [51, 10, 51]), ("b", 0, [51, 10, 51]), ("c", 11, [51, 5, 11])] {
            let limits =
                IngressLimits::new("shop", name, RateLimits { per_second: 10, per_minute, ..RateLimits::default() });
            let admitted = [0, 1, 61].map(|seconds| {
                let now = start + Duration::from_secs(seconds);
                (0..100).filter(|_| limiter.admit(limits.as_ref(), CLIENT, now).is_ok()).count()
            });
            assert_eq!(admitted, expected, "{name}");
        }
    }

    #[test]
    fn many_clients_neither_exhaust_memory_nor_free_a_busy_one() {
        let (limiter, now) = (RateLimiter::new(), Instant::now());
        let limits = RateLimits { per_minute: 1, connections: 1, burst_multiplier: 0, ..RateLimits::default() };
        let limits = IngressLimits::new("shop", "web", limits);
        for nth in (0..u32::MAX).take(CLIENTS_MAX + 2000) {
            assert!(limiter.admit(limits.as_ref(), Ipv4Addr::from_bits(nth).into(), now).is_ok());
            if nth.is_multiple_of(1000) {
                assert_eq!(limiter.admit(limits.as_ref(), CLIENT, now).is_ok(), nth == 0);
            }
        }

        let usage = limiter.lock();
        assert_eq!((usage.due.len(), usage.active.len()), (CLIENTS_MAX, 0));
    }
}
