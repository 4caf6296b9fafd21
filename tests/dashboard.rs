//! The dashboard in a real browser.

mod changes;
mod findings;
mod reading;
mod resources;
mod workloads;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use serde_json::json;

use crate::support::cluster::Cluster;
use crate::support::page::{DashboardCommand, Page};
use crate::support::{BIREME, wait};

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

fn code(dashboard: &DashboardCommand) -> &str {
    dashboard.link.split(['=', '&']).nth(1).unwrap()
}

/// Uses the link as a browser does, and returns the key; `None` if the link does not work.
fn use_link(dashboard: &DashboardCommand) -> Option<String> {
    let response = send(dashboard, "POST", "/dashboard/key", Some(code(dashboard)), "");
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).ok()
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

    // A visitor is asked for a token, and then sees the namespace of its account and no other.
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
    page.click("Scale");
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
    let adas_key = page.eval("sessionStorage.getItem('token')");
    let adas_key = adas_key.as_str().unwrap();
    check_rights_of_endpoints(&adas, adas_key);

    // A link works once, and is no token. The command prints a new one each time.
    let key = use_link(&dashboard).unwrap();
    assert_eq!([use_link(&dashboard), use_link(&adas)], [None, None]);
    assert!(send(&dashboard, "POST", "/dashboard/codes", Some(token.trim()), "").starts_with("HTTP/1.1 401"));
    let unused = page_of_up(&cluster);
    assert_eq!(unused.address(), dashboard.address());

    let secrets = "/api/v1/secrets";
    assert_eq!(status(&dashboard, secrets, Some(&key)), 200);
    assert_eq!(status(&dashboard, secrets, Some(token.trim())), 403);
    assert_eq!(status(&adas, secrets, Some(adas_key)), 403);
    for token in [None, Some(""), Some(adas_key), Some(code(&unused))] {
        assert_eq!(status(&dashboard, secrets, token), 401, "{token:?}");
    }

    page.call(&json!(["open", unused.link]));
    page.wait("#user", |text| text == "kubernetes-admin");

    // A key ends with its server.
    cluster.stop();
    cluster.restart();
    let restarted = page_of_up(&cluster);
    assert_eq!(status(&restarted, secrets, Some(&key)), 401);
    assert_eq!(status(&restarted, secrets, use_link(&restarted).as_deref()), 200);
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
fn the_browser_gets_the_link_in_a_private_file() {
    let cluster = Cluster::start();
    let (folder, opened) = (cluster.folder(), cluster.folder().join("opened"));
    drop(page_of_up(&cluster));
    // A child writes the script, because a file cannot be executed while any process has it open for writing.
    let script = format!("#!/bin/sh\nexec /bin/ln -s \"$1\" {}\n", opened.display());
    let mut install = Command::new("sh");
    install.args(["-c", r#"printf %s "$1" >xdg-open && chmod +x xdg-open"#, "sh", &script]).current_dir(folder);
    assert!(install.status().unwrap().success());

    let mut command = Command::new(BIREME);
    command.args(["dashboard", "--kubeconfig"]).arg(cluster.data().join("kubeconfig"));
    let output = command.env("DISPLAY", ":9").env("PATH", folder).env("XDG_RUNTIME_DIR", folder).output().unwrap();
    let file = wait::poll(wait::LIMIT, || std::fs::read_link(&opened).ok()).unwrap_or_else(|| panic!("{output:?}"));
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    Page::open(&format!("file://{}", file.display())).wait("#user", |text| text == "kubernetes-admin");
}

#[test]
fn a_cluster_can_do_without_a_page() {
    let cluster = Cluster::configured(|_| "dashboard: {enabled: false}\n".to_owned());
    let mut dashboard = page_of_up(&cluster);
    assert_eq!(status(&dashboard, "/api/v1/nodes", use_link(&dashboard).as_deref()), 200);
    assert!(dashboard.process.try_wait().unwrap().is_none(), "the command serves the page");
}
