//! Requests by the rules of HTTPRoutes.

use std::time::Duration;

use api::ingress::annotations::BackendProtocol;
use http::{Request, header};
use serde_json::{Value, json};

use super::*;
use crate::deadline::NO_LIMIT;
use crate::decision::{Decision, decide};
use crate::headers::Client;
use crate::routing_tables;
use crate::rule::BackendRef;

/// Tables of a Gateway with one listener at port 8080 and an HTTPRoute with these rules.
fn tables(rules: &Value) -> Tables {
    tables_of("HTTPRoute", rules)
}

/// The same for another kind of route.
fn tables_of(kind: &str, rules: &Value) -> Tables {
    let object = |name: &str, spec: Value| {
        Arc::new(json!({"kind": kind, "metadata": {"name": name, "namespace": "shop"}, "spec": spec}))
    };
    let listener = json!({"name": "http", "port": 8080, "protocol": "HTTP"});
    let route = json!({"parentRefs": [{"name": "g"}], "hostnames": ["*.example.com"], "rules": rules});
    let gateways = api::gateway::Objects {
        classes: vec![object("ours", json!({"controllerName": api::gateway::CONTROLLER}))],
        gateways: vec![object("g", json!({"gatewayClassName": "ours", "listeners": [listener]}))],
        routes: vec![object("r", route)],
        ..api::gateway::Objects::default()
    };
    let services = ["a", "b"].map(|name| {
        let service = json!({"metadata": {"name": name}, "spec": {"ports": [{"port": 80}]}});
        (("shop".to_owned(), name.to_owned()), (Arc::new(serde_json::from_value(service).unwrap()), Vec::new()))
    });
    let objects = Objects { gateways, services: Arc::new(BTreeMap::from(services)), ..Objects::default() };
    routing_tables(&objects, &Metrics::default())
}

/// Backends and path of a request, or status and `Location`.
fn outcome(tables: &Tables, request: http::request::Builder) -> String {
    let request = request.body(()).unwrap().into_parts().0;
    let client = Client::new("192.0.2.7:5000".parse().unwrap(), false, 8080);
    let host = request.uri.host().unwrap().to_owned();
    match decide(tables, &request, &host, &client, 443) {
        Decision::Answer(answer) => {
            let location = answer.headers.get(header::LOCATION).map_or("", |value| value.to_str().unwrap());
            format!("{} {location}", answer.status.as_u16()).trim_end().to_owned()
        }
        Decision::Forward { rule, path } => {
            let name = |BackendRef { weight, backend, .. }: &BackendRef| {
                format!("{weight}{}", backend.as_ref().map_or("-", |backend| &backend.service.1))
            };
            let backends: Vec<String> = rule.backends.iter().map(name).collect();
            let path = path.map_or_else(|| request.uri.path().to_owned(), |path| path.to_string());
            format!("{} {path}", backends.join(","))
        }
    }
}

#[test]
fn rules_match_path_method_headers_and_query() {
    let rule =
        |matches: Value, service: &str| json!({"matches": matches, "backendRefs": [{"name": service, "port": 80}]});
    let tables = tables(&json!([
        rule(json!([{"path": {"type": "PathPrefix", "value": "/"}}]), "a"),
        rule(
            json!([{"method": "POST"}, {"headers": [{"name": "X-Version", "value": "2"}]}, {"queryParams": [{"name": "v", "value": "2 3"}]}]),
            "b"
        ),
    ]));
    let get = |path: &str| Request::get(format!("http://a.b.example.com:8080{path}"));
    assert_eq!(outcome(&tables, get("/x")), "1a /x");
    assert_eq!(outcome(&tables, get("/x").method("POST")), "1b /x");
    assert_eq!(outcome(&tables, get("/x").header("x-version", "2")), "1b /x");
    assert_eq!(outcome(&tables, get("/x?u=1&v=2%203")), "1b /x");
    assert_eq!(outcome(&tables, Request::get("http://example.com/")), "404");
}

#[test]
fn filters_redirect_and_rewrite() {
    let path = json!([{"path": {"type": "PathPrefix", "value": "/old"}}]);
    let filters =
        |filter: Value| json!([{"matches": path, "filters": [filter], "backendRefs": [{"name": "a", "port": 80}]}]);
    let get = || Request::get("http://a.example.com:8080/old/x");
    let replaced = json!({"type": "ReplacePrefixMatch", "replacePrefixMatch": "/new"});
    let redirect =
        json!({"type": "RequestRedirect", "requestRedirect": {"scheme": "https", "statusCode": 301, "path": replaced}});
    assert_eq!(outcome(&tables(&filters(redirect)), get()), "301 https://a.example.com/new/x");
    let rewrite = json!({"type": "URLRewrite", "urlRewrite": {"path": replaced}});
    assert_eq!(outcome(&tables(&filters(rewrite)), get()), "1a /new/x");
    let unknown = json!({"type": "ExtensionRef", "extensionRef": {"name": "x"}});
    assert_eq!(outcome(&tables(&filters(unknown)), get()), " /old/x", "a filter was skipped");
}

#[test]
fn missing_backends_keep_their_share() {
    let backends =
        json!([{"name": "a", "port": 80, "weight": 9}, {"name": "missing", "port": 80}, {"name": "b", "port": 81}]);
    assert_eq!(
        outcome(&tables(&json!([{"backendRefs": backends}])), Request::get("http://a.example.com/")),
        "9a,1-,1- /"
    );
}

#[test]
fn grpc_routes_match_services_and_methods_and_speak_http2() {
    let rule = |method: Value, service: &str| json!({"matches": [{"method": method, "headers": []}], "backendRefs": [{"name": service, "port": 80}]});
    let tables = tables_of(
        "GRPCRoute",
        &json!([
            rule(json!({"service": "hello.Greeter"}), "a"),
            rule(json!({"service": "hello.Greeter", "method": "Wave"}), "b"),
            rule(json!({"method": "Check"}), "b"),
            rule(json!({"type": "RegularExpression", "service": "shop[.].*", "method": "Get.*"}), "b"),
        ]),
    );
    let call = |path: &str| outcome(&tables, Request::post(format!("http://a.example.com:8080{path}")));
    assert_eq!(call("/hello.Greeter/Hello"), "1a /hello.Greeter/Hello");
    assert_eq!(call("/hello.Greeter/Wave"), "1b /hello.Greeter/Wave");
    assert_eq!(call("/any.Health/Check"), "1b /any.Health/Check");
    assert_eq!(call("/shop.Stock/GetAll"), "1b /shop.Stock/GetAll");
    assert_eq!([call("/shop.Stock/Put"), call("/hello.Greeters/Hello")], ["404", "404"]);
    let request = Request::post("http://a.example.com:8080/hello.Greeter/Hello").body(()).unwrap().into_parts().0;
    let client = Client::new("192.0.2.7:5000".parse().unwrap(), false, 8080);
    let Decision::Forward { rule, .. } = decide(&tables, &request, "a.example.com", &client, 443) else {
        panic!("the request is not forwarded")
    };
    assert_eq!(rule.backends[0].backend.as_ref().unwrap().protocol, BackendProtocol::H2c);
}

#[test]
fn timeouts_of_a_route_replace_the_default_limits() {
    let longest_silence = |timeouts: Value| {
        let tables = tables(&json!([{"timeouts": timeouts}]));
        let request = Request::get("/").body(()).unwrap().into_parts().0;
        let client = Client::new("192.0.2.7:5000".parse().unwrap(), false, 8080);
        let rule = &tables.route(&client, "a.example.com", &request).unwrap().rule;
        [rule.request_timeout, rule.backend_timeout].into_iter().flatten().fold(rule.timeouts.read, Duration::min)
    };
    assert_eq!(longest_silence(json!({})), Duration::from_secs(60));
    assert_eq!(longest_silence(json!({"request": "5m"})), Duration::from_secs(300));
    assert_eq!(longest_silence(json!({"request": "0s", "backendRequest": "2m"})), Duration::from_secs(120));
    assert_eq!(longest_silence(json!({"backendRequest": "0s"})), NO_LIMIT);
    assert_eq!(longest_silence(json!({"request": "0s"})), NO_LIMIT);
}
