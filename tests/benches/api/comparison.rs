//! The same writes on the same disk with etcd alone, and with a kube-apiserver and etcd, if they are installed.

use std::path::Path;

use http::Method;

use super::workload::{CLIENTS, Part, Workload};
use super::{custom, flood, writes};
use crate::common::kubernetes::{self, ApiServer, Etcd, KUBE_APISERVER};
use crate::common::load::drive;
use crate::common::process;
use crate::common::table::{Table, progress};
use crate::common::target::{Target, request};

/// `xxx` in base64, and the number of repetitions for a value of 1 kB.
const VALUE: &str = "eHh4";
const REPETITIONS: usize = 333;

/// Writes to etcd, then to a kube-apiserver with that etcd; their data is in `folder`. Returns a note about programs that are
/// missing.
pub(crate) async fn measure(workload: Workload, folder: &Path, table: &mut Table) -> anyhow::Result<Option<String>> {
    let Some(program) = process::find("etcd") else {
        return Ok(Some("there is no comparison: install etcd (Debian's etcd-server)".to_owned()));
    };
    let etcd = Etcd::start(&program, folder).await?;
    if workload.includes(Part::ConfigMaps) {
        measure_etcd(workload, &etcd.target, table).await?;
    }
    let Some(program) = kubernetes::program(KUBE_APISERVER, "kube-apiserver") else {
        let note = format!(
            "there is no comparison with kube-apiserver: set {KUBE_APISERVER} to its path. It is no faster than etcd alone"
        );
        return Ok(Some(note));
    };
    let server = ApiServer::start(&program, folder, &etcd).await?;
    let target = &server.target;
    let prefix = "kube-apiserver with etcd: ";
    if workload.includes(Part::ConfigMaps) {
        writes::config_maps(workload, target, prefix, table).await?;
    }
    if workload.includes(Part::Custom) {
        custom::measure(workload, target, server.process.id(), prefix, table).await?;
    }
    if workload.includes(Part::Flood) {
        flood::measure(workload, target, prefix, table).await?;
    }
    Ok(None)
}

/// Writes to etcd through its HTTP gateway, without TLS.
async fn measure_etcd(workload: Workload, target: &Target, table: &mut Table) -> anyhow::Result<()> {
    for clients in CLIENTS {
        progress(&format!("etcd alone, {clients} clients"));
        let make = move |at: usize| {
            // Eight digits are valid base64.
            let body =
                format!("{{\"key\":\"{:08}\",\"value\":\"{}\"}}", clients * 1_000_000 + at, VALUE.repeat(REPETITIONS));
            request(Method::POST, "/v3/kv/put", "application/json", body)
        };
        let outcome = drive(target, clients, workload.writes, make).await?;
        let label = format!("etcd alone: put of 1 kB over plain HTTP, {clients} clients");
        table.rates(&label, &outcome.times, outcome.took, "");
    }
    Ok(())
}
