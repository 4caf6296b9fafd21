//! Listeners of Gateways: their isolation, client certificates, and TLS to backends.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use ingress::{Credentials, Objects};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::SingleCertAndKey;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::client::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::support::{Bench, add_service, assert_response, client_config, echo, echo_on};

/// A certificate authority.
struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new(name: &str) -> Self {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(
            CertifiedIssuer::self_signed(params, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
                .unwrap(),
        )
    }

    /// A Secret with a certificate for some hostnames and for the URI `spiffe://shop/web`.
    fn issue(&self, hosts: &[&str]) -> Credentials {
        let mut params = CertificateParams::new(hosts.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
        params.subject_alt_names.push(SanType::URI("spiffe://shop/web".try_into().unwrap()));
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        data(&[("tls.crt", &params.signed_by(&key, &self.0).unwrap().pem()), ("tls.key", &key.serialize_pem())])
    }

    /// A ConfigMap with its certificate, as an editor on Windows saves it.
    fn config_map(&self) -> Credentials {
        data(&[("ca.crt", &format!("\u{feff}{}", self.0.pem().replace('\n', "\r\n")))])
    }

    /// Connects to a server that it has certified.
    async fn connect(&self, bench: &Bench, name: &str, own: Option<&Credentials>) -> io::Result<TlsStream<TcpStream>> {
        let mut config = client_config(&[self.0.der()]);
        if let Some(own) = own {
            config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(own.certificate.clone().unwrap()));
        }
        let stream = TcpStream::connect(bench.https).await?;
        TlsConnector::from(Arc::new(config)).connect(name.to_owned().try_into().unwrap(), stream).await
    }
}

fn data(entries: &[(&str, &str)]) -> Credentials {
    let entries = entries.iter().map(|(key, text)| ((*key).to_owned(), text.as_bytes().to_vec()));
    Credentials::of_secret(&entries.collect::<BTreeMap<_, _>>())
}

/// The status of a request, or 0 if the handshake or the connection fails.
async fn status(stream: io::Result<TlsStream<TcpStream>>, host: &str) -> u16 {
    let Ok(mut stream) = stream else { return 0 };
    let request = format!("GET / HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
    let mut response = String::new();
    if stream.write_all(request.as_bytes()).await.is_err() || stream.read_to_string(&mut response).await.is_err() {
        return 0;
    }
    response.split(' ').nth(1).map_or(0, |code| code.parse().unwrap())
}

fn object(name: &str, second: u32, spec: Value) -> Arc<Value> {
    let (namespace, name) = name.split_once('/').unwrap();
    let created = format!("2026-01-01T00:00:0{second}Z");
    let mut object = json!({"metadata": {"namespace": namespace, "name": name, "creationTimestamp": created}});
    object["spec"] = spec;
    Arc::new(object)
}

/// Objects with a class, and with the Service `shop/web`.
fn objects(endpoint: SocketAddr) -> Objects {
    let mut objects = Objects::default();
    objects.gateways.classes.push(object("/ours", 0, json!({"controllerName": api::gateway::CONTROLLER})));
    add_service(&mut objects, "web", &[endpoint]);
    objects
}

/// Adds a Gateway, and a route that sends all its requests to the Service `web` of its namespace.
fn add_gateway(objects: &mut Objects, name: &str, second: u32, mut spec: Value) {
    spec["gatewayClassName"] = "ours".into();
    let parent = json!({"name": name.split_once('/').unwrap().1});
    let route = json!({"parentRefs": [parent], "rules": [{"backendRefs": [{"name": "web", "port": 80}]}]});
    objects.gateways.gateways.push(object(name, second, spec));
    objects.gateways.routes.push(object(name, second, route));
}

fn http(host: &str) -> Value {
    json!({"listeners": [{"port": 80, "protocol": "HTTP", "hostname": host}]})
}

fn https(host: &str) -> Value {
    json!({"listeners": [{"port": 443, "protocol": "HTTPS", "hostname": host, "tls": {"certificateRefs": [{"name": "cert"}]}}]})
}

fn key(name: &str) -> (String, String) {
    ("shop".to_owned(), name.to_owned())
}

#[tokio::test]
async fn other_namespaces_get_no_path_of_a_listener() {
    let bench = Bench::start().await;
    let mut objects = objects(echo().await);
    add_gateway(&mut objects, "shop/g", 1, http("h"));
    // The foreign Service does not exist, so its requests would get an error.
    add_gateway(&mut objects, "other/all", 2, http(""));
    add_gateway(&mut objects, "other/same", 2, http("h"));
    let login = json!({"path": {"type": "PathPrefix", "value": "/login"}});
    let route = json!({"parentRefs": [{"name": "all"}], "hostnames": ["h"], "rules": [{"matches": [login]}]});
    objects.gateways.routes.push(object("other/login", 3, route));
    for host in ["h", ""] {
        let path = json!({"path": "/login", "backend": {"service": {"name": "web", "port": {"number": 80}}}});
        objects.ingresses.push(object(
            &format!("other/i{host}"),
            3,
            json!({"rules": [{"host": host, "http": {"paths": [path]}}]}),
        ));
    }
    bench.serve_objects(&objects);
    assert_response(&bench.request("GET /login", &[]).await, 200, &[]);

    // An Ingress of the listener's own namespace shares the hostname, as those of cert-manager do.
    let path = json!({"path": "/login", "backend": {"service": {"name": "absent", "port": {"number": 80}}}});
    objects.ingresses.push(object("shop/own", 4, json!({"rules": [{"host": "h", "http": {"paths": [path]}}]})));
    bench.serve_objects(&objects);
    assert_response(&bench.request("GET /login", &[]).await, 503, &["shop/absent"]);
    assert_response(&bench.request("GET /", &[]).await, 200, &[]);
}

#[tokio::test]
async fn an_https_route_is_never_served_in_plain_text() {
    let bench = Bench::start().await;
    let mut objects = objects(echo().await);
    objects.secrets.insert(key("cert"), Authority::new("ca").issue(&["h"]));
    let mut secure = https("h");
    secure["listeners"][0]["port"] = 80.into();
    add_gateway(&mut objects, "shop/secure", 2, secure);

    // The socket of this test still speaks HTTP, like a connection from before a change.
    bench.serve_objects(&objects);
    assert_response(&bench.request("GET /", &[]).await, 421, &[]);

    add_gateway(&mut objects, "shop/plain", 1, http("other"));
    bench.serve_objects(&objects);
    assert_response(&bench.request("GET /", &[]).await, 404, &[]);
}

#[tokio::test]
async fn a_gateway_with_addresses_is_served_only_there() {
    let bench = Bench::start().await;
    for (address, status) in [("127.0.0.1", 200), ("127.0.0.2", 404)] {
        let mut objects = objects(echo().await);
        let mut spec = http("h");
        spec["addresses"] = json!([{"value": address}]);
        add_gateway(&mut objects, "shop/g", 1, spec);
        bench.serve_objects(&objects);
        assert_response(&bench.request("GET /", &[]).await, status, &[]);
    }
}

#[tokio::test]
async fn clients_need_a_certificate_of_the_gateways_current_ca() {
    let bench = Bench::start().await;
    let (server, clients, other) = (Authority::new("server"), Authority::new("clients"), Authority::new("other"));
    let (good, bad) = (clients.issue(&["alice"]), other.issue(&["alice"]));
    let mut objects = objects(echo().await);
    objects.secrets.insert(key("cert"), server.issue(&["bank.test", "open.test"]));
    objects.config_maps.insert(key("ca"), clients.config_map());
    let mut bank = https("bank.test");
    bank["tls"]["frontend"]["default"]["validation"] =
        json!({"caCertificateRefs": [{"kind": "ConfigMap", "name": "ca"}]});
    add_gateway(&mut objects, "shop/bank", 1, bank);
    add_gateway(&mut objects, "shop/open", 2, https("open.test"));
    bench.serve_objects(&objects);

    let connect = async |name: &str, own: Option<&Credentials>| server.connect(&bench, name, own).await;
    assert_eq!(status(connect("bank.test", Some(&good)).await, "bank.test").await, 200);
    assert_eq!(status(connect("bank.test", Some(&bad)).await, "bank.test").await, 0);
    assert_eq!(status(connect("bank.test", None).await, "bank.test").await, 0);
    assert_eq!(status(connect("open.test", None).await, "open.test").await, 200);
    assert_eq!(status(connect("open.test", None).await, "bank.test").await, 421, "another server name skips the check");

    let before = connect("bank.test", Some(&good)).await;
    objects.config_maps.insert(key("ca"), other.config_map());
    bench.serve_objects(&objects);
    assert_eq!(status(before, "bank.test").await, 421, "an open connection outlives its CA");
    assert_eq!(status(connect("bank.test", Some(&bad)).await, "bank.test").await, 200);

    objects.config_maps.clear();
    bench.serve_objects(&objects);
    assert_eq!(status(connect("bank.test", Some(&bad)).await, "bank.test").await, 0);
    assert_eq!(status(connect("open.test", None).await, "bank.test").await, 421);
}

#[tokio::test]
async fn an_insecure_fallback_ends_for_open_connections_when_it_is_turned_off() {
    let bench = Bench::start().await;
    let (ca, stranger) = (Authority::new("ca"), Authority::new("other").issue(&["alice"]));
    let endpoint = echo().await;
    let serve = |mode: &str| {
        let mut objects = objects(endpoint);
        objects.secrets.insert(key("cert"), ca.issue(&["bank.test"]));
        objects.config_maps.insert(key("ca"), ca.config_map());
        let mut spec = https("bank.test");
        spec["tls"]["frontend"]["default"]["validation"] = json!({"caCertificateRefs": [{"name": "ca"}], "mode": mode});
        add_gateway(&mut objects, "shop/g", 1, spec);
        bench.serve_objects(&objects);
    };

    serve("AllowInsecureFallback");
    for own in [None, Some(&stranger)] {
        assert_eq!(status(ca.connect(&bench, "bank.test", own).await, "bank.test").await, 200);
    }

    let before = ca.connect(&bench, "bank.test", Some(&stranger)).await;
    serve("AllowValidOnly");
    assert_eq!(status(before, "bank.test").await, 421);
}

#[tokio::test]
async fn a_listener_presents_the_certificate_that_has_the_server_name() {
    let bench = Bench::start().await;
    let ca = Authority::new("ca");
    let mut objects = objects(echo().await);
    objects.secrets.extend(["a.test", "b.test"].map(|host| (key(host), ca.issue(&[host]))));
    let mut spec = https("");
    spec["listeners"][0]["tls"]["certificateRefs"] = json!([{"name": "a.test"}, {"name": "b.test"}]);
    add_gateway(&mut objects, "shop/g", 1, spec);
    bench.serve_objects(&objects);

    for host in ["a.test", "b.test"] {
        assert_eq!(status(ca.connect(&bench, host, None).await, host).await, 200);
    }
}

/// An endpoint with TLS that requires a client certificate of a CA.
async fn secure_echo(own: &Credentials, clients: &Authority) -> SocketAddr {
    let provider = Arc::new(crypto::provider());
    let mut roots = rustls::RootCertStore::empty();
    roots.add(clients.0.der().clone()).unwrap();
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider)).build().unwrap();
    let config = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let own = Arc::new(SingleCertAndKey::from(own.certificate.clone().unwrap()));
    let acceptor = TlsAcceptor::from(Arc::new(config.with_client_cert_verifier(verifier).with_cert_resolver(own)));

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(stream) = acceptor.accept(stream).await {
                tokio::spawn(echo_on(stream));
            }
        }
    });
    address
}

#[tokio::test]
async fn endpoints_must_have_a_certificate_that_their_policy_accepts() {
    let bench = Bench::start().await;
    let ca = Authority::new("ca");
    let mut objects = objects(secure_echo(&ca.issue(&["web.test"]), &ca).await);
    objects.config_maps.extend([(key("ca"), ca.config_map()), (key("other"), Authority::new("other").config_map())]);
    objects.secrets.insert(key("client"), ca.issue(&["gateway"]));
    let mut spec = http("");
    spec["tls"]["backend"]["clientCertificateRef"] = json!({"name": "client"});
    add_gateway(&mut objects, "shop/g", 1, spec);

    // The successes come first, so that connections are open which the later policies must not reuse.
    let uri = |uri: &str| json!([{"type": "URI", "uri": uri}]);
    for (ca, hostname, names, status) in [
        ("ca", "web.test", Value::Null, 200),
        ("ca", "sni.test", uri("spiffe://shop/web"), 200),
        ("ca", "web.test", uri("spiffe://shop/db"), 503),
        ("ca", "db.test", Value::Null, 503),
        ("other", "web.test", Value::Null, 503),
        ("missing", "web.test", Value::Null, 500),
    ] {
        let validation = json!({"hostname": hostname, "subjectAltNames": names, "caCertificateRefs": [{"name": ca}]});
        let spec = json!({"targetRefs": [{"kind": "Service", "name": "web"}], "validation": validation});
        objects.gateways.policies = vec![object("shop/policy", 1, spec)];
        bench.serve_objects(&objects);
        assert_response(&bench.request("GET /", &[]).await, status, &[]);
    }
}

#[tokio::test]
async fn a_self_signed_endpoint_is_its_own_ca() {
    let bench = Bench::start().await;
    let (endpoint, clients) = (Authority::new("web.test"), Authority::new("clients"));
    let own = data(&[("tls.crt", &endpoint.0.pem()), ("tls.key", &endpoint.0.key().serialize_pem())]);
    let mut objects = objects(secure_echo(&own, &clients).await);
    objects.config_maps.insert(key("ca"), endpoint.config_map());
    objects.secrets.insert(key("client"), clients.issue(&["gateway"]));
    let mut spec = http("");
    spec["tls"]["backend"]["clientCertificateRef"] = json!({"name": "client"});
    add_gateway(&mut objects, "shop/g", 1, spec);

    let validation = json!({"hostname": "web.test", "caCertificateRefs": [{"name": "ca"}]});
    let spec = json!({"targetRefs": [{"kind": "Service", "name": "web"}], "validation": validation});
    objects.gateways.policies.push(object("shop/policy", 1, spec));
    bench.serve_objects(&objects);
    assert_response(&bench.request("GET /", &[]).await, 200, &[]);
}
