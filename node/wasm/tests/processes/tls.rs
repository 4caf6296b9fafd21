//! Outgoing HTTP over TLS, and `wasi:tls`.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::thread;

use rcgen::{BasicConstraints, CertificateParams, CertifiedKey, IsCa, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use tempfile::NamedTempFile;

use crate::http::{post, serve};
use crate::support::{TestEnv, spec};
use crate::worker::Worker;

/// Name in the certificate.
const NAME: &str = "localhost";

/// Returns a certificate for [`NAME`], and a file of authorities that holds only this one.
pub(crate) fn certificate() -> &'static (CertifiedKey<KeyPair>, NamedTempFile) {
    static CERTIFICATE: OnceLock<(CertifiedKey<KeyPair>, NamedTempFile)> = OnceLock::new();
    CERTIFICATE.get_or_init(|| {
        // Like the output of `openssl req -x509`, it is marked as a CA.
        let mut parameters = CertificateParams::new([NAME.to_owned()]).unwrap();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let signing_key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = CertifiedKey { cert: parameters.self_signed(&signing_key).unwrap(), signing_key };

        let mut file = NamedTempFile::new().unwrap();
        file.write_all(certificate.cert.pem().as_bytes()).unwrap();
        (certificate, file)
    })
}

/// Returns the file of authorities that workers trust.
pub(crate) fn authority() -> &'static Path {
    certificate().1.path()
}

/// Starts a server in this process that answers one request per connection; returns its port.
pub(crate) fn tls_server(certificate: &CertifiedKey<KeyPair>) -> u16 {
    let key = PrivateKeyDer::try_from(certificate.signing_key.serialize_der()).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(crypto::provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.cert.der().clone()], key)
        .unwrap();
    let config = Arc::new(config);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for client in listener.incoming() {
            let mut stream = StreamOwned::new(ServerConnection::new(Arc::clone(&config)).unwrap(), client.unwrap());
            // A client that rejects the certificate closes the connection.
            if stream.read(&mut [0; 1024]).is_ok_and(|length| length > 0) {
                stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\nConnection: close\r\n\r\nsecret").unwrap();
                stream.conn.send_close_notify();
                stream.flush().unwrap();
            }
        }
    });
    port
}

pub(crate) fn tls_certificate_must_match_the_host() {
    let port = tls_server(&certificate().0);
    let server = serve(|spec| spec.grants.outgoing_hosts = vec!["127.0.0.1".to_owned(), NAME.to_owned()]);
    let called = |host: &str| post(server.port, &format!("/call?{host}:{port};tls;body"), "").1;
    assert_eq!(called(NAME), "status 200, secret");
    let refused = called("127.0.0.1");
    assert_eq!(refused, "ErrorCode::TlsCertificateError");
    server.worker.wait_for_stderr(&format!("the TLS certificate of 127.0.0.1:{port} is not trusted"));
}

pub(crate) fn a_guest_starts_tls_with_the_cas_of_its_container() {
    let (env, port) = (TestEnv::new(), tls_server(&certificate().0));
    let answer = |name: &str| {
        let mut spec = spec("tls-client.wasm");
        spec.args.extend([port.to_string(), name.to_owned()]);
        spec.grants.sockets = true;
        Worker::start(&spec, env.compiled("tls-client.wasm")).wait_exit().stdout
    };

    assert!(answer(NAME).ends_with("secret"), "{}", answer(NAME));
    assert!(answer("example.com").contains("not valid for name"), "{}", answer("example.com"));
}
