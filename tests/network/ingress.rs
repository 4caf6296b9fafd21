//! Requests from outside: Ingresses with TLS, the Gateway API, and Services whose pods start on demand.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};

use crate::support;
use crate::support::cluster::Cluster;
use crate::support::images::Images;
use crate::support::objects::{TIMEOUT, service, wait_for_field};
use crate::support::unused_port::unused_port;
use crate::support::wait::LIMIT;

const HOST: &str = "shop.example";

/// One cluster for everything, because only one can have the ports 80 and 443.
#[test]
fn ingresses_gateways_and_services_on_demand_are_served() {
    let images = Images::serve();
    let mut cluster = match support::rootless::user() {
        Some(_) => Cluster::configured(|_| "ingress: {httpPort: 80, httpsPort: 443}\n".to_owned()),
        None => Cluster::start(),
    };
    serve_ingress(&mut cluster, &images);
    serve_gateway(&mut cluster);
    start_on_demand(&mut cluster, &images);
}

#[test]
fn events_name_who_has_a_port_and_what_is_wrong_with_a_certificate() {
    let (http, https) = (unused_port(), unused_port());
    let taken = TcpListener::bind(("0.0.0.0", http)).unwrap();
    let cluster = Cluster::configured(|_| format!("ingress: {{httpPort: {http}, httpsPort: {https}}}\n"));
    let kubectl = cluster.kubectl();
    let broken = STANDARD.encode("no certificate");
    kubectl.create(&format!(
        "
apiVersion: v1
kind: Secret
metadata: {{name: broken}}
type: kubernetes.io/tls
data: {{tls.crt: {broken}, tls.key: {broken}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: web}}
spec:
  tls: [{{hosts: [{HOST}], secretName: broken}}]
  defaultBackend: {{service: {{name: absent, port: {{number: 80}}}}}}
"
    ));
    let expected = [
        format!("(process {}) listens there", std::process::id()),
        "Secret default/broken cannot be used: ".to_owned(),
    ];
    let mut events = String::new();
    let told = support::wait::poll(LIMIT, || {
        events = kubectl.ok(&["events", "--for", "ingress/web"]);
        expected.iter().all(|text| events.contains(text)).then_some(())
    });
    assert!(told.is_some(), "{expected:?} are not in\n{events}");
    drop(taken);
    let mut last = String::new();
    let served = support::wait::poll(LIMIT, || {
        last = support::http::try_get("127.0.0.1", http, "/").unwrap_or_else(|error| error.to_string());
        last.contains("default/absent does not exist").then_some(())
    });
    assert!(served.is_some(), "the port is not served although it is free: {last}");
}

/// A host with TLS has paths of Linux and of Wasm pods.
fn serve_ingress(cluster: &mut Cluster, images: &Images) {
    let kubectl = cluster.kubectl();
    let identity = rcgen::generate_simple_self_signed([HOST.to_owned()]).unwrap();
    let encode = |text: String| STANDARD.encode(text);
    let (certificate, key) = (encode(identity.cert.pem()), encode(identity.signing_key.serialize_pem()));
    kubectl.create(&manifest(images, &certificate, &key));
    let trusted = identity.cert.der().to_vec();
    let get = |path: &str| get(&trusted, path).unwrap_or_else(|error| error.to_string());
    let served = support::wait::poll(LIMIT, || {
        (get("/").contains("from linux") && get("/api/x").contains("\r\n/api/x")).then_some(())
    });
    if served.is_none() {
        let events = kubectl.ok(&["get", "events,ingresses,ingressclasses,pods"]);
        cluster.fail(&format!("the Ingress is not served: {} {}\n{events}", get("/"), get("/api/x")));
    }
    let redirect = support::http::get_host("127.0.0.1", 80, HOST, "/a?b");
    assert!(redirect.starts_with("HTTP/1.1 308 "), "{redirect}");
    assert!(redirect.contains("location: https://shop.example/a?b\r\n"), "{redirect}");
    kubectl.ok(&["wait", "--for=jsonpath={.status.loadBalancer.ingress[0].ip}", "ingress/shop", TIMEOUT]);
    let named = support::wait::poll(LIMIT, || {
        let events = kubectl.ok(&["events", "--for", "ingress/shop"]);
        events.contains("ignored settings: nginx.ingress.kubernetes.io/server-snippet").then_some(())
    });
    if named.is_none() {
        cluster.fail(&format!("no event names the annotation:\n{}", kubectl.ok(&["get", "events"])));
    }
    leave_status_to_others(cluster);
    kubectl.ok(&["delete", "ingress", "shop"]);
    if support::wait::poll(LIMIT, || TcpStream::connect(("127.0.0.1", 443)).err()).is_none() {
        cluster.fail("the port is still open without an Ingress");
    }
}

/// The addresses that another controller writes stay, and the built-in one knows its own by their field manager.
fn leave_status_to_others(cluster: &mut Cluster) {
    let kubectl = cluster.kubectl();
    let field =
        |path: &str| kubectl.ok(&["get", "ingress/shop", "--show-managed-fields", &format!("-ojsonpath={{{path}}}")]);
    assert_eq!(field(".metadata.managedFields[?(@.subresource=='status')].manager"), "bireme-controller-manager");

    let status = r#"{"status": {"loadBalancer": {"ingress": [{"hostname": "other.example"}]}}}"#;
    kubectl.ok(&["patch", "ingress/shop", "--subresource=status", "--type=merge", "--patch", status]);
    cluster.wait_until("an event names the other writer", LIMIT, |_| {
        kubectl.ok(&["events", "--for", "ingress/shop"]).contains("StatusConflict").then_some(())
    });
    assert_eq!(field(".status.loadBalancer.ingress[0].hostname"), "other.example");
}

/// The definition of a kind of the Gateway API, without its schema.
pub(crate) fn definition(plural: &str, kind: &str, scope: &str, version: &str) -> String {
    let group = "gateway.networking.k8s.io";
    let schema = "{openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}";
    format!(
        "
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: {plural}.{group}
  annotations: {{api-approved.kubernetes.io: 'https://github.com/kubernetes-sigs/gateway-api/pull/1'}}
spec:
  group: {group}
  scope: {scope}
  names: {{plural: {plural}, singular: {}, kind: {kind}, listKind: {kind}List}}
  versions: [{{name: {version}, served: true, storage: true, schema: {schema}, subresources: {{status: {{}}}}}}]
",
        kind.to_lowercase()
    )
}

/// A Gateway of the built-in class has a route to the Linux pod, and one for gRPC to the Wasm pod.
fn serve_gateway(cluster: &mut Cluster) {
    let kubectl = cluster.kubectl();
    kubectl.create(&gateway_definitions());
    wait_for_field(
        cluster,
        &kubectl,
        "gatewayclass/bireme",
        ".status.conditions[?(@.type=='Accepted')].status",
        "True",
    );
    kubectl.create(
        "
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: web}
spec:
  gatewayClassName: bireme
  listeners: [{name: http, port: 80, protocol: HTTP}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web}
spec:
  parentRefs: [{name: web}]
  hostnames: ['*.example']
  rules:
  - matches: [{path: {type: PathPrefix, value: /linux}}]
    filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /}}}]
    backendRefs: [{name: linux, port: 80}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: greeter}
spec:
  parentRefs: [{name: web}]
  hostnames: [greeter.example]
  rules:
  - matches: [{method: {service: hello.Greeter, method: Hello}}]
    backendRefs: [{name: wasm, port: 80}]
",
    );
    kubectl.ok(&["wait", "--for=condition=Programmed", "gateway/web", TIMEOUT]);
    for route in ["httproute/web", "grpcroute/greeter"] {
        wait_for_field(cluster, &kubectl, route, ".status.parents[0].conditions[*].status", "True True");
    }
    // A controller writes the status, and the node learns of each object separately.
    wait_for_linux_pod(cluster, "a.b.example", "/linux");
    let greet = || Some(call_method("/hello.Greeter/Hello")).filter(|(code, _)| *code == 200);
    assert_eq!(cluster.wait_until("the GRPCRoute is served", LIMIT, |_| greet()).1, "/hello.Greeter/Hello");
    assert_eq!(call_method("/hello.Greeter/Goodbye").0, 404, "the route names another method");

    serve_second_gateway(cluster);
    kubectl.ok(&["delete", "gateway", "web", "wiki"]);
}

/// A second Gateway for all hostnames on port 80 gets its own address and routes, and follows a BackendTLSPolicy.
fn serve_second_gateway(cluster: &mut Cluster) {
    let kubectl = cluster.kubectl();
    kubectl.create(
        "
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: wiki}
spec:
  gatewayClassName: bireme
  listeners: [{name: http, port: 80, protocol: HTTP}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: wiki}
spec:
  parentRefs: [{name: wiki}]
  rules: [{backendRefs: [{name: linux, port: 80}]}]
",
    );
    kubectl.ok(&["wait", "--for=condition=Programmed", "gateway/wiki", TIMEOUT]);
    let address = kubectl.ok(&["get", "gateway/wiki", "-o", "jsonpath={.status.addresses[0].value}"]);
    let wait_for_response = |cluster: &mut Cluster, text: &str| {
        let get = || support::http::try_get_host(&address, 80, "wiki.test", "/").ok();
        cluster.wait_until(&format!("{address} answers {text:?}"), LIMIT, |_| get().filter(|it| it.contains(text)));
    };
    wait_for_response(cluster, "from linux");
    let shared = support::http::try_get_host("127.0.0.1", 80, "wiki.test", "/");
    assert!(!shared.is_ok_and(|response| response.contains("from linux")), "the first Gateway has the route, too");

    // The pod speaks no TLS. The node gets as far as the handshake only if it may read the ConfigMap.
    kubectl.create(
        "
apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy
metadata: {name: linux}
spec:
  targetRefs: [{group: '', kind: Service, name: linux}]
  validation: {hostname: linux, caCertificateRefs: [{group: '', kind: ConfigMap, name: backend-ca}]}
",
    );
    let ca = kubectl.ok(&["get", "configmap/kube-root-ca.crt", "-o", r"jsonpath={.data.ca\.crt}"]);
    kubectl.ok(&["create", "configmap", "backend-ca", &format!("--from-literal=ca.crt={ca}")]);
    wait_for_field(
        cluster,
        &kubectl,
        "backendtlspolicy/linux",
        ".status.ancestors[0].conditions[*].status",
        "True True",
    );
    wait_for_response(cluster, "passes its BackendTLSPolicy");
}

/// Waits until a host and path lead to the Linux pod.
#[track_caller]
fn wait_for_linux_pod(cluster: &mut Cluster, host: &str, path: &str) {
    cluster.wait_until(&format!("{host}{path} is served"), LIMIT, |_| {
        support::http::try_get_host("127.0.0.1", 80, host, path).ok().filter(|response| response.contains("from linux"))
    });
}

/// The first request starts a pod of a Deployment that has none.
fn start_on_demand(cluster: &mut Cluster, images: &Images) {
    let kubectl = cluster.kubectl();
    let image = images.guest("http-cases");
    kubectl.create(&format!(
        "
apiVersion: apps/v1
kind: Deployment
metadata: {{name: lazy, annotations: {{bireme.dev/scale-from-zero: 5m}}}}
spec:
  replicas: 0
  selector: {{matchLabels: {{app: lazy}}}}
  template:
    metadata: {{labels: {{app: lazy}}}}
    spec: {{containers: [{{name: main, image: '{image}', ports: [{{containerPort: 8080}}]}}]}}
---
apiVersion: v1
kind: Service
metadata: {{name: lazy}}
spec: {{selector: {{app: lazy}}, ports: [{{port: 80, targetPort: 8080}}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: lazy}}
spec:
  defaultBackend: {{service: {{name: lazy, port: {{number: 80}}}}}}
  rules:
  - host: marker.example
    http: {{paths: [{{path: /, pathType: Prefix, backend: {{service: {{name: marker, port: {{number: 80}}}}}}}}]}}
"
    ));
    let label = "--for=jsonpath={.metadata.labels.bireme\\.dev/scale-from-zero}=true";
    kubectl.ok(&["wait", label, "service/lazy", TIMEOUT]);
    // Only one request may go to the Deployment. A node that serves a later Service knows the Ingress and the label.
    kubectl.create(&service("marker", "selector: {app: linux}, ports: [{port: 80, targetPort: 8080}]"));
    wait_for_linux_pod(cluster, "marker.example", "/");
    let response = support::http::get_host("127.0.0.1", 80, "lazy", "/awake");
    if !response.contains("\r\n/awake") {
        let objects = kubectl.ok(&["get", "deployments,pods,events,services"]);
        cluster.fail(&format!("the request was not held until a pod had started: {response}\n{objects}"));
    }
}

/// A Service on port 80, and its pod, whose container has the given fields and listens on port 8080.
pub(crate) fn service_with_pod(name: &str, container: &str) -> String {
    format!(
        "
---
apiVersion: v1
kind: Service
metadata: {{name: {name}}}
spec:
  selector: {{app: {name}}}
  ports: [{{name: http, port: 80, targetPort: 8080}}]
---
apiVersion: v1
kind: Pod
metadata: {{name: {name}, labels: {{app: {name}}}}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - {{name: main, {container}, readinessProbe: {{tcpSocket: {{port: 8080}}, timeoutSeconds: 60}}}}
"
    )
}

fn manifest(images: &Images, certificate: &str, key: &str) -> String {
    let (busybox, http) = (images.busybox(), images.guest("http-cases"));
    let script = "mkdir /www; echo from linux > /www/index.html; exec httpd -f -p 8080 -h /www";
    let linux = service_with_pod("linux", &format!("image: '{busybox}', args: [sh, -c, '{script}']"));
    let wasm = service_with_pod("wasm", &format!("image: '{http}', ports: [{{containerPort: 8080}}]"));
    format!(
        "
apiVersion: v1
kind: Secret
metadata: {{name: shop}}
type: kubernetes.io/tls
data: {{tls.crt: {certificate}, tls.key: {key}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: shop
  annotations: {{nginx.ingress.kubernetes.io/server-snippet: 'gzip on;'}}
spec:
  ingressClassName: nginx
  tls: [{{hosts: [{HOST}], secretName: shop}}]
  rules:
  - host: {HOST}
    http:
      paths:
      - {{path: /, pathType: Prefix, backend: {{service: {{name: linux, port: {{name: http}}}}}}}}
      - {{path: /api, pathType: Prefix, backend: {{service: {{name: wasm, port: {{number: 80}}}}}}}}
{linux}{wasm}"
    )
}

/// Calls a method of `greeter.example` as gRPC clients do, over HTTP/2 without TLS. Returns code and body.
#[tokio::main(flavor = "current_thread")]
async fn call_method(path: &str) -> (u16, String) {
    let stream = tokio::net::TcpStream::connect(("127.0.0.1", 80)).await.unwrap();
    let (executor, io) = (TokioExecutor::new(), TokioIo::new(stream));
    let (mut sender, connection) = hyper::client::conn::http2::handshake(executor, io).await.unwrap();
    tokio::spawn(connection);
    let request = http::Request::post(format!("http://greeter.example{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Full::new(Bytes::new()))
        .unwrap();
    let (head, body) = sender.send_request(request).await.unwrap().into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    (head.status.as_u16(), String::from_utf8(body.into()).unwrap())
}

/// Requests a path over TLS, from a server with this certificate.
fn get(certificate: &[u8], path: &str) -> std::io::Result<String> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate.to_vec().into()).unwrap();
    let provider = crypto::provider();
    let builder = rustls::ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions();
    let config = builder.unwrap().with_root_certificates(roots).with_no_client_auth();
    let tls = rustls::ClientConnection::new(Arc::new(config), HOST.try_into().unwrap()).unwrap();
    let mut stream = rustls::StreamOwned::new(tls, TcpStream::connect(("127.0.0.1", 443))?);
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {HOST}\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

/// The CRDs of the Gateway API, without their schemas.
pub(crate) fn gateway_definitions() -> String {
    [
        definition("gatewayclasses", "GatewayClass", "Cluster", "v1"),
        definition("gateways", "Gateway", "Namespaced", "v1"),
        definition("httproutes", "HTTPRoute", "Namespaced", "v1"),
        definition("grpcroutes", "GRPCRoute", "Namespaced", "v1"),
        definition("backendtlspolicies", "BackendTLSPolicy", "Namespaced", "v1"),
        definition("referencegrants", "ReferenceGrant", "Namespaced", "v1beta1"),
    ]
    .concat()
}
