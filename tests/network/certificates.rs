//! The certificates of Ingresses: the choice by their names, the default one, and what users are told about them.

use std::net::TcpStream;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::support::BIREME;
use crate::support::cluster::Cluster;
use crate::support::unused_port::unused_port;
use crate::support::wait::LIMIT;

/// Creates the Secret `cert`, which expires at the start of a year, and returns its certificate.
fn create_secret(cluster: &Cluster, namespace: &str, names: &[&str], expiry: i32) -> Vec<u8> {
    let mut params = rcgen::CertificateParams::new(Vec::from_iter(names.iter().map(|it| (*it).to_owned()))).unwrap();
    params.not_after = rcgen::date_time_ymd(expiry, 1, 1);
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = params.self_signed(&key).unwrap();
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "cert", "namespace": namespace},
        "data": {"tls.crt": STANDARD.encode(certificate.pem()), "tls.key": STANDARD.encode(key.serialize_pem())}});
    cluster.kubectl().create_namespace(namespace);
    cluster.kubectl().create(&secret.to_string());
    certificate.der().to_vec()
}

/// The certificate that the proxy presents for a host. For an IP address, the client sends no server name.
fn presented(port: u16, host: &str) -> Option<Vec<u8>> {
    let config = crypto::tls::ServerVerifier::insecure().client_config().unwrap().with_no_client_auth();
    let mut client = rustls::ClientConnection::new(Arc::new(config), host.to_owned().try_into().unwrap()).unwrap();
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    client.complete_io(&mut stream).ok()?;
    Some(client.peer_certificates()?.first()?.to_vec())
}

fn wait_for_text(cluster: &mut Cluster, command: &str, text: &str) {
    let (kubectl, arguments) = (cluster.kubectl(), Vec::from_iter(command.split(' ')));
    cluster.wait_until(&format!("`{command}` prints {text}"), LIMIT, |_| {
        kubectl.ok(&arguments).contains(text).then_some(())
    });
}

#[test]
fn certificates_are_chosen_by_their_names_and_their_expiry_is_shown() {
    let (http, https) = (unused_port(), unused_port());
    let mut cluster = Cluster::configured(|_| format!("ingress: {{httpPort: {http}, httpsPort: {https}}}\n"));
    let kubectl = cluster.kubectl();
    let run = |command: &str| kubectl.ok(&Vec::from_iter(command.split(' ')));
    let serves = |cluster: &mut Cluster, host: &str, certificate: &[u8]| {
        let check = |_: &mut Cluster| presented(https, host).filter(|found| found == certificate);
        cluster.wait_until(&format!("{host} has its certificate"), LIMIT, check);
    };

    let shop = create_secret(&cluster, "shop", &["shop.test", "www.shop.test"], 2020);
    run("-n shop create ingress shop --rule=shop.test/*=web:80,tls=cert --rule=www.shop.test/*=web:80");
    serves(&mut cluster, "www.shop.test", &shop);
    wait_for_text(&mut cluster, "-n shop events --for ingress/shop", "CertificateExpired");

    // No Ingress names this Secret, so the node may read it only as the default certificate.
    let default = create_secret(&cluster, "platform", &["*.test"], 2100);
    run("annotate ingressclass bireme bireme.dev/default-certificate=platform/absent");
    wait_for_text(&mut cluster, "get events", "Secret platform/absent does not exist");
    run("annotate --overwrite ingressclass bireme bireme.dev/default-certificate=platform/cert");
    for (host, certificate) in [("wiki.test", &default), ("127.0.0.1", &default), ("shop.test", &shop)] {
        serves(&mut cluster, host, certificate);
    }

    let node = run("get nodes -o jsonpath={.items[0].metadata.name}");
    let series = r#"certificate_expiration_timestamp_seconds{namespace="platform",secret="cert"} 4102444800"#;
    wait_for_text(&mut cluster, &format!("get --raw /api/v1/nodes/{node}/proxy/metrics"), series);

    let mut why = std::process::Command::new(BIREME);
    why.args(["why", "ingresses.networking.k8s.io/shop", "-n", "shop", "-o", "json"]);
    let output = why.env("KUBECONFIG", cluster.kubeconfig()).output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    assert_eq!(report["certificates"][0]["names"], json!(["shop.test", "www.shop.test"]));
    assert_eq!(report["certificates"][0]["notAfter"], "2020-01-01T00:00:00Z");
}
