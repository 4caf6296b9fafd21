//! The site and the traffic of the tests in `continuity.rs` as a program, for the scenarios of `cargo xtask test-host`.
//!
//! - `traffic prepare IMAGE` writes `site.yaml`, `renewed.yaml` with another certificate, and `trusted.pem`.
//! - `traffic web NODE_IP` sends requests to the Ingress, and reads `trusted.pem`.
//! - `traffic dns DNS_IP SITE_IP` asks the Service `kube-dns` for the address of the Service `site`.
//!
//! The last two create the file `web.checked` or `dns.checked` whenever all their clients have had further responses. They
//! fail with the first request that does, and succeed when the file `stop` appears. All files are in the working directory.

#![allow(clippy::unwrap_used, reason = "tests assert")]

mod lookups;
mod site;
mod traffic;
mod web;

use std::fs;
use std::io::Write;

use anyhow::bail;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use lookups::Lookup;
use traffic::Traffic;
use web::Endpoint;

const TRUSTED: &str = "trusted.pem";

fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let mut traffic = Traffic::default();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["prepare", image] => return prepare(image),
        ["web", address] => {
            let trusted = CertificateDer::pem_file_iter(TRUSTED)?.collect::<Result<_, _>>()?;
            Endpoint { address: address.parse()?, trusted }.send(&mut traffic);
        }
        ["dns", server, site] => {
            Lookup { server: server.parse()?, service: "site".to_owned(), expected: site.parse()? }.send(&mut traffic);
        }
        _ => bail!("usage: traffic prepare IMAGE | web NODE_IP | dns DNS_IP SITE_IP"),
    }

    while !fs::exists("stop")? {
        traffic.check()?;
        fs::write(format!("{}.checked", arguments[0]), "")?;
    }
    Ok(std::io::stdout().write_all(traffic.finish()?.as_bytes())?)
}

fn prepare(image: &str) -> anyhow::Result<()> {
    let (first, renewed) = (site::certificate(), site::certificate());
    fs::write("site.yaml", format!("{}---{}", site::secret(&first), site::manifest(image)))?;
    fs::write("renewed.yaml", site::secret(&renewed))?;
    Ok(fs::write(TRUSTED, first.cert.pem() + &renewed.cert.pem())?)
}
