//! `apply` against a server whose response to a creation is lost.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

use super::*;
use crate::resource::Resource;

/// Serves a GET, a POST that is stored but times out, and a further request. Returns their methods.
fn time_out_after_storing(listener: &TcpListener) -> Vec<String> {
    let mut stored = String::from("{}");
    let mut methods = Vec::new();
    for status in [404, 504, 200] {
        let mut stream = BufReader::new(listener.accept().unwrap().0);
        let head: Vec<String> =
            stream.by_ref().lines().map(|line| line.unwrap()).take_while(|line| !line.is_empty()).collect();
        methods.push(head[0].split(' ').next().unwrap().to_owned());
        if let Some(length) = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()) {
            stored.clear();
            stream.by_ref().take(length).read_to_string(&mut stored).unwrap();
        }

        let failure = json!({"status": "Failure", "code": status}).to_string();
        let body = if status == 200 { &stored } else { &failure };
        let response =
            format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.get_mut().write_all(response.as_bytes()).unwrap();
    }
    methods
}

#[tokio::test]
async fn a_creation_that_timed_out_is_not_sent_twice() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let kubeconfig = json!({
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c"}}],
        "clusters": [{"name": "c", "cluster": {"server": format!("http://{}", listener.local_addr().unwrap())}}],
    });
    let server = std::thread::spawn(move || time_out_after_storing(&listener));
    let client = Client::from_kubeconfig(&kubeconfig.to_string()).await.unwrap().without_proxy().unwrap();

    let resource = Resource { version: "v1".into(), plural: "pods".into(), ..Resource::default() };
    let object = ObjectRef { resource, namespace: "default".into(), name: "a".into() };
    let manifest = json!({"metadata": {"name": "a", "annotations": {}}});
    let outcome = ObjectApply { client: &client, object: &object, manifest, dry_run: DryRun::None }.run().await;

    assert_eq!(outcome.unwrap(), "created");
    assert_eq!(server.join().unwrap(), ["GET", "POST", "GET"]);
}
