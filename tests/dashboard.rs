//! The dashboard in a real browser.

mod findings;
mod modules;
mod resources;
mod workloads;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use serde_json::json;

use crate::support::BIREME;
use crate::support::cluster::Cluster;
use crate::support::page::{DashboardCommand, Page};

/// Runs `bireme dashboard` with the kubeconfig at the place where `up` writes it by default.
fn page_of_up(cluster: &Cluster) -> DashboardCommand {
    let kubeconfig = cluster.data().join("kubeconfig");
    std::fs::copy(cluster.kubeconfig(), &kubeconfig).unwrap();
    DashboardCommand::run(&kubeconfig)
}

/// Returns the whole response to a request to the port of a page.
fn send(dashboard: &DashboardCommand, method: &str, path: &str, token: Option<&str>, body: &str) -> String {
    let address = dashboard.address().trim_start_matches("http://").trim_end_matches('/');
    let authorization = token.map(|token| format!("Authorization: Bearer {token}\r\n")).unwrap_or_default();
    let headers = format!("Host: {address}\r\n{authorization}Content-Length: {}\r\nConnection: close", body.len());

    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(format!("{method} {path} HTTP/1.1\r\n{headers}\r\n\r\n{body}").as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

/// Status code of a GET request to the port of a page.
fn status(dashboard: &DashboardCommand, path: &str, token: Option<&str>) -> u16 {
    send(dashboard, "GET", path, token, "").split(' ').nth(1).unwrap().parse().unwrap()
}

fn key(dashboard: &DashboardCommand) -> &str {
    dashboard.link.split(['=', '&']).nth(1).unwrap()
}

#[test]
fn the_page_has_the_rights_of_whoever_is_signed_in() {
    let mut cluster = Cluster::start();
    let team = cluster.kubectl().in_new_namespace("team");
    team.ok(&["create", "serviceaccount", "viewer"]);
    team.ok(&["create", "rolebinding", "viewer", "--clusterrole=view", "--serviceaccount=team:viewer"]);
    team.ok(&["create", "deployment", "ours", "--image=none", "--replicas=0"]);
    cluster.kubectl().ok(&["create", "deployment", "theirs", "--image=none", "--replicas=0"]);
    let token = team.ok(&["create", "token", "viewer"]);
    let dashboard = page_of_up(&cluster);

    // A visitor is asked for a token, and then sees the namespace of its account and no other. The URL is of release 0.1.
    let mut page = Page::open(&format!("{}#deployments", dashboard.address()));
    let sign_in = |page: &mut Page, token: &str| {
        page.shows("dialog[open]", &["paste a token"]);
        page.fill("#token", token);
        page.click("Sign in");
    };
    sign_in(&mut page, "wrong");
    page.shows("dialog[open]", &["The token was refused"]);
    sign_in(&mut page, &format!(" {} ", token.trim()));
    page.wait("#user", |text| text == "team:viewer");
    assert!(!page.shows(".row", &["ours"]).contains("theirs"));
    page.press(&["j", "Enter"]);
    page.click("Restart");
    page.shows("#detail", &["cannot patch"]);
    page.click("Overview");
    page.shows("#overview", &["Not checked, because you cannot list them", "nodes"]);
    check_rights_of_endpoints(&dashboard, token.trim());

    // With another kubeconfig the command serves a page itself, which has the rights of that user.
    let mut add = Command::new(BIREME);
    add.args(["user", "add", "ada", "--role", "view", "-n", "team", "--kubeconfig"]).arg(cluster.kubeconfig());
    let kubeconfig = cluster.folder().join("ada");
    std::fs::write(&kubeconfig, add.output().unwrap().stdout).unwrap();
    let adas = DashboardCommand::run(&kubeconfig);
    page.call(&json!(["open", adas.link]));
    page.wait("#user", |text| text == "ada");
    page.click("Deployments");
    assert!(!page.shows(".row", &["ours"]).contains("theirs"));
    check_rights_of_endpoints(&adas, key(&adas));

    let secrets = "/api/v1/secrets";
    assert_eq!(status(&dashboard, secrets, Some(key(&dashboard))), 200);
    assert_eq!(status(&dashboard, secrets, Some(token.trim())), 403);
    assert_eq!(status(&adas, secrets, Some(key(&adas))), 403);
    for token in [None, Some(""), Some(key(&adas))] {
        assert_eq!(status(&dashboard, secrets, token), 401, "{token:?}");
    }

    // A key ends with its server.
    cluster.stop();
    cluster.restart();
    let restarted = page_of_up(&cluster);
    assert_eq!(status(&restarted, secrets, Some(key(&dashboard))), 401);
    assert_eq!(status(&restarted, secrets, Some(key(&restarted))), 200);
}

/// Checks the endpoints that the dashboard adds to the API, with a token that has no rights in the namespace `default`.
fn check_rights_of_endpoints(dashboard: &DashboardCommand, token: &str) {
    let why = json!({"command": "why", "namespace": "default", "object": "pod/a"});
    let trace = json!({"command": "trace", "namespace": "default", "from": "pod/a", "to": "svc/kubernetes"});
    for command in [&why, &trace] {
        let response = send(dashboard, "POST", "/dashboard/diagnostics", Some(token), &command.to_string());
        assert!(response.contains("forbidden"), "{response}");
    }

    for (method, path) in [("GET", "cluster"), ("POST", "yaml"), ("POST", "diagnostics")] {
        for token in [None, Some("wrong")] {
            let response = send(dashboard, method, &format!("/dashboard/{path}"), token, "");
            assert!(response.starts_with("HTTP/1.1 401"), "{path} with {token:?}: {response}");
        }
    }
}

#[test]
fn a_cluster_can_do_without_a_page() {
    let cluster = Cluster::configured(|_| "dashboard: {enabled: false}\n".to_owned());
    let mut dashboard = page_of_up(&cluster);
    assert_eq!(status(&dashboard, "/api/v1/nodes", Some(key(&dashboard))), 200);
    assert!(dashboard.process.try_wait().unwrap().is_none(), "the command serves the page");
}
