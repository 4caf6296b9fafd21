//! The application that gets the traffic: a busybox pod behind an Ingress, in the namespace `default`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{CertifiedKey, KeyPair};

/// The host that is served without TLS.
pub(crate) const PLAIN_HOST: &str = "plain.test";
/// The host that is served with TLS.
pub(crate) const SECURE_HOST: &str = "secure.test";
/// The body of the response for `/`.
pub(crate) const PAGE: &str = "the site is up\n";

/// Answers one connection: it echoes everything after an upgrade, and otherwise sends numbered lines without end.
const STREAM_SCRIPT: &str = r#"read -r method path version
while read -r line && [ ${#line} -gt 1 ]; do :; done
if [ "$path" = /stream/echo ]; then
  printf 'HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n'
  exec cat
fi
printf 'HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n'
number=0
while printf '%0999d\n' $number; do number=$((number + 1)); usleep 50000; done"#;

/// Creates a certificate for [`SECURE_HOST`] that is its own CA.
pub(crate) fn certificate() -> CertifiedKey<KeyPair> {
    rcgen::generate_simple_self_signed([SECURE_HOST.to_owned()]).unwrap()
}

/// The manifest of the site's TLS Secret.
pub(crate) fn secret(certificate: &CertifiedKey<KeyPair>) -> String {
    let [chain, key] =
        [certificate.cert.pem(), certificate.signing_key.serialize_pem()].map(|pem| STANDARD.encode(pem));
    format!(
        "
apiVersion: v1
kind: Secret
metadata: {{name: site}}
type: kubernetes.io/tls
data: {{tls.crt: {chain}, tls.key: {key}}}
"
    )
}

/// The manifest of the site's other objects. `image` needs only the shell of busybox.
pub(crate) fn manifest(image: &str) -> String {
    let start = format!(
        "mkdir /www; printf '{PAGE}' >/www/index.html; httpd -p 8080 -h /www; exec nc -ll -p 8081 -e /bin/sh -c \"$STREAM\""
    );
    let paths = "[{path: /, pathType: Prefix, backend: {service: {name: site, port: {name: pages}}}}, \
        {path: /stream, pathType: Prefix, backend: {service: {name: site, port: {name: streams}}}}]";
    format!(
        "
apiVersion: v1
kind: Pod
metadata: {{name: site, labels: {{app: site}}}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: '{image}'
    imagePullPolicy: Never
    command: [/bin/sh, -c, {start:?}]
    env: [{{name: STREAM, value: {STREAM_SCRIPT:?}}}]
    readinessProbe: {{httpGet: {{port: 8080}}, periodSeconds: 1, timeoutSeconds: 60}}
---
apiVersion: v1
kind: Service
metadata: {{name: site}}
spec: {{selector: {{app: site}}, ports: [{{name: pages, port: 8080}}, {{name: streams, port: 8081}}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: site}}
spec:
  tls: [{{hosts: [{SECURE_HOST}], secretName: site}}]
  rules:
  - {{host: {PLAIN_HOST}, http: {{paths: {paths}}}}}
  - {{host: {SECURE_HOST}, http: {{paths: {paths}}}}}
"
    )
}
