//! Pods and rules while the API server refuses the stream, or the stream is behind.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use futures::stream;
use http::{Response, StatusCode};
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::*;
use crate::test_support::{FakeNetwork, POD_IP};

/// Longest wait for what must happen.
const PATIENCE: Duration = Duration::from_secs(60);

/// The stream of a new agent, whose server sends these responses in turn.
fn agent(responses: Vec<Response<Body>>) -> PolicyStream {
    let responses = Arc::new(Mutex::new(responses.into_iter()));
    let server = tower::service_fn(move |_| {
        let response = responses.lock().next().unwrap_or_else(|| refusal(StatusCode::SERVICE_UNAVAILABLE));
        async move { Ok::<_, Infallible>(response) }
    });
    let seam = Seam::real();
    let watch = PolicyWatch::new(Arc::new(FakeNetwork::default()), seam.metrics());
    PolicyStream::new(watch, seam, Client::new(server, "default"), "here".to_owned())
}

fn refusal(code: StatusCode) -> Response<Body> {
    let status = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code.as_u16()});
    Response::builder().status(code).body(status.to_string().into()).unwrap()
}

fn list(objects: &[Value]) -> String {
    let (begin, complete) = (json!("begin"), json!("complete"));
    [&begin].into_iter().chain(objects).chain([&complete]).map(|line| line.to_string() + "\n").collect()
}

fn deny_all() -> Value {
    json!({"policy": {"namespace": "team", "name": "closed", "spec": {"podSelector": {}, "policyTypes": ["Ingress"]}}})
}

fn pod(annotations: &Value) -> Pod {
    let metadata = json!({"namespace": "team", "name": "web", "uid": "web", "annotations": annotations});
    serde_json::from_value(json!({"metadata": metadata, "spec": {"containers": []}})).unwrap()
}

/// Whether the node has policies; `None` if it leaves the rules in the kernel as they are.
fn has_policies(watch: &PolicyWatch) -> Option<bool> {
    watch.lock().objects.as_ref().map(PolicyObjects::has_policies)
}

#[tokio::test]
async fn a_refusal_leaves_the_rules_as_they_are() {
    for code in [StatusCode::FORBIDDEN, StatusCode::NOT_FOUND] {
        let mut agent = agent(vec![refusal(code), Response::new(list(&[deny_all()]).into()), refusal(code)]);
        for expected in [None, Some(true), Some(true)] {
            agent.follow_once().await;
            assert_eq!(has_policies(&agent.watch), expected);
        }
    }
}

#[tokio::test]
async fn a_pod_that_is_newer_than_the_policies_starts_only_after_they_were_read_anew() {
    let silent = Body::from_stream(stream::iter([Ok::<_, Infallible>(list(&[]))]).chain(stream::pending()));
    let bound = json!({"pod": {"namespace": "team", "name": "web", "uid": "web", "node": "here"}});
    let mut agent = agent(vec![Response::new(silent), Response::new(list(&[deny_all(), bound]).into())]);
    let (watch, seam) = (agent.watch.clone(), agent.seam.clone());
    let (of_api, of_file) = (pod(&json!({})), pod(&json!({"kubernetes.io/config.source": "file"})));

    let both = async { tokio::join!(agent.follow_once(), watch.admit(&seam, &of_api, &[POD_IP])) };
    let ((), admitted) = seam.timeout(PATIENCE, both).await.expect("the silent stream is given up");
    let error = admitted.unwrap_err().to_string();
    assert!(error.starts_with("cannot enforce the network policies of pod"), "{error}");
    watch.admit(&seam, &of_file, &[POD_IP]).await.expect("static pods need no API server");

    agent.follow_once().await;
    watch.admit(&seam, &of_api, &[POD_IP]).await.expect("the stream has ended, but it has shown the pod");
    assert!(watch.lock().rules(&[], &[]).unwrap().ingress.contains_key(&POD_IP));
}

#[tokio::test]
async fn pods_that_start_together_share_one_load_of_their_rules() {
    let (seam, network) = (Seam::real(), Arc::new(FakeNetwork::default()));
    let watch = PolicyWatch::new(network.clone(), seam.metrics()).listed();
    watch.change(|objects| objects.apply(serde_json::from_value(deny_all()).unwrap(), "here"));
    let admit = async |number: u8| {
        let (mut pod, address) = (pod(&json!({})), IpAddr::from([10, 1, 0, number]));
        pod.metadata.uid = Some(number.to_string());
        watch.admit(&seam, &pod, &[address]).await.unwrap();
        assert!(network.policies.lock().last().unwrap().ingress.contains_key(&address), "pod {number} is protected");
    };

    // All of them arrive while other rules are being loaded.
    let other_load = watch.loaded.lock().await;
    tokio::join!(futures::future::join_all((1..=20).map(&admit)), async {
        tokio::task::yield_now().await;
        drop(other_load);
    });
    assert_eq!(network.policies.lock().len(), 1);

    admit(21).await;
    assert_eq!(network.policies.lock().len(), 2);
}
