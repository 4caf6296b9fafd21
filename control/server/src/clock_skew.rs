//! Reports members and nodes whose clocks differ from the clock of this member.
//!
//! A member's time is the `Date` header of its API port, which every release sends. A node's time is the renewal time in
//! its Lease, which is compared with the time at which a member wrote it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::meta::{Resource, Timestamp};
use axum::body::Body;
use http::header::{DATE, HOST};
use http::{HeaderMap, HeaderValue, Request};
use jiff::fmt::rfc2822::{DateTimeParser, DateTimePrinter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use rustls::ClientConfig;
use seam::{Metrics, Seam};
use serde_json::Value;
use std_ext::CollectBTree;
use tokio_util::sync::CancellationToken;

use crate::core::Core;
use crate::http_client;
use crate::remote_tls::{Trust, client_config};

/// The path at which members ask each other for the time. It needs no credentials.
pub(crate) const PATH: &str = "/livez";
/// A name in the certificate of every API server.
const SERVER_NAME: &str = "kubernetes";
/// Time between two comparisons.
const INTERVAL: Duration = Duration::from_secs(20);
/// Timeout for connecting to a member.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a member's response. A slower one says too little about its clock.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Offset from which a clock is logged as wrong, in seconds. It is well above the error of a measurement.
const OFFSET_MAX: u64 = 10;

/// Sets the `Date` header. The one that hyper adds is cached, and stands still after the clock was set back.
pub(crate) fn set_date(headers: &mut HeaderMap, now: Timestamp) {
    let date = DateTimePrinter::new().timestamp_to_rfc9110_string(&now).ok();
    if let Some(date) = date.and_then(|date| HeaderValue::try_from(date).ok()) {
        headers.insert(DATE, date);
    }
}

fn date(headers: &HeaderMap) -> Option<Timestamp> {
    DateTimeParser::new().parse_timestamp(headers.get(DATE)?.as_bytes()).ok()
}

/// Compares the clocks until the server stops.
pub(crate) async fn run(core: Arc<Core>, stop: CancellationToken) {
    let mut members = ClockOffsets::new(core.seam.metrics(), "member");
    let mut nodes = ClockOffsets::new(core.seam.metrics(), "node");
    let compare = async {
        loop {
            core.seam.sleep(INTERVAL).await;
            members.update(&member_offsets(&core).await);
            nodes.update(&node_offsets(&core));
        }
    };
    stop.run_until_cancelled(Box::pin(compare)).await;
}

/// Seconds by which the clock of each other member that responds is ahead, by address.
async fn member_offsets(core: &Core) -> BTreeMap<String, i64> {
    let mut offsets = BTreeMap::new();
    for member in core.store.members().await.into_iter().filter(|member| member.id != core.store.id()) {
        let authorities = core.keyring.active().keys.published(|pki| &pki.server);
        let tls = client_config(Trust::Authorities(authorities.as_bytes()), None);
        // The store logs members that cannot be reached.
        if let Ok(tls) = tls
            && let Some(offset) = member_offset(&core.seam, &Arc::new(tls), &member.address).await
        {
            offsets.insert(member.address, offset);
        }
    }
    offsets
}

async fn member_offset(seam: &Seam, tls: &Arc<ClientConfig>, address: &str) -> Option<i64> {
    let connect = async { http_client::start_tls(http_client::dial(address).await?, tls, SERVER_NAME).await };
    let stream = seam.timeout(CONNECT_TIMEOUT, connect).await.ok()?.ok()?;

    let request = Request::get(PATH).header(HOST, address).body(Body::empty()).ok()?;
    let response = http_client::send(seam, "clock of a member", stream, request);
    let response = seam.timeout(RESPONSE_TIMEOUT, response).await.ok()?.ok()?;
    Some(date(response.headers())?.as_second() - seam.now().as_second())
}

/// Seconds by which the clock of each node is ahead, by name. Only the leader reports them, because all members would
/// report the same.
fn node_offsets(core: &Core) -> BTreeMap<String, i64> {
    if !core.is_leader() {
        return BTreeMap::new();
    }

    let (view, resource) = (core.store.view(), Resource::new("coordination.k8s.io", "leases"));
    let leases = view.list(&resource, Some("kube-node-lease"));
    leases.filter_map(|lease| Some((lease.key.name().to_owned(), lease_offset(&lease.decode().ok()?)?))).collect_btree()
}

fn lease_offset(lease: &Value) -> Option<i64> {
    let writers = api::json::items(lease, "/metadata/managedFields").iter();
    let mut renewers = writers.filter(|fields| fields.pointer("/fieldsV1/f:spec/f:renewTime").is_some());
    let written = renewers.find_map(|fields| api::time::at(fields, "/time"))?;
    Some(api::time::at(lease, "/spec/renewTime")?.as_second() - written.as_second())
}

/// The metric and the log messages about the clocks of members, or of nodes.
struct ClockOffsets {
    /// `member` or `node`.
    role: &'static str,
    gauges: Family<[(&'static str, String); 1], Gauge>,
    /// Those that were logged as wrong.
    skewed: BTreeSet<String>,
}

impl ClockOffsets {
    fn new(metrics: &Metrics, role: &'static str) -> Self {
        let offsets = Self { role, gauges: Family::default(), skewed: BTreeSet::new() };
        let help = format!("Seconds by which the clock of a {role} is ahead; negative if it is behind");
        metrics.register(&format!("bireme_{role}_clock_offset_seconds"), &help, offsets.gauges.clone());
        offsets
    }

    /// Replaces all offsets, and logs the clocks that have become wrong or right.
    fn update(&mut self, offsets: &BTreeMap<String, i64>) {
        let role = self.role;
        self.gauges.clear();
        self.skewed.retain(|name| offsets.contains_key(name));

        for (name, &offset_seconds) in offsets {
            self.gauges.get_or_create(&[(role, name.clone())]).set(offset_seconds);
            let size = offset_seconds.unsigned_abs();
            if size >= OFFSET_MAX && self.skewed.insert(name.clone()) {
                tracing::warn!(name, offset_seconds, "clock skew with a {role}; synchronize all clocks with NTP");
            } else if size < OFFSET_MAX / 2 && self.skewed.remove(name) {
                tracing::info!(name, "the clock of a {role} is synchronized again");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_date_header_has_the_format_of_http() {
        let now = Timestamp::from_second(1_800_000_000).unwrap();
        let mut headers = HeaderMap::new();
        set_date(&mut headers, now);
        assert_eq!(headers[DATE], "Fri, 15 Jan 2027 08:00:00 GMT");
        assert_eq!(date(&headers), Some(now));
    }

    #[test]
    fn the_offset_of_a_node_is_that_between_its_renewal_and_the_write() {
        let lease = json!({"spec": {"renewTime": "2027-01-15T08:00:00.500000Z"}, "metadata": {"managedFields": [
            {"time": "2027-01-15T09:00:00Z", "fieldsV1": {"f:metadata": {}}},
            {"time": "2027-01-15T08:01:30Z", "fieldsV1": {"f:spec": {"f:renewTime": {}}}},
        ]}});
        assert_eq!(lease_offset(&lease), Some(-90));
    }

    #[test]
    fn a_clock_counts_as_wrong_until_it_is_clearly_right() {
        let metrics = Metrics::new();
        let mut offsets = ClockOffsets::new(&metrics, "node");
        let mut is_skewed = |offset| {
            offsets.update(&BTreeMap::from([("n".to_owned(), offset)]));
            offsets.skewed.contains("n")
        };
        assert_eq!([9, -90, 9, 1].map(&mut is_skewed), [false, true, true, false]);
        assert!(metrics.text().unwrap().contains("bireme_node_clock_offset_seconds{node=\"n\"} 1\n"));
    }
}
