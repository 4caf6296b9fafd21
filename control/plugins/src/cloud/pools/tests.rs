//! Pools that grow for waiting pods.

use super::*;

/// A view with objects, which are Nodes and Pods.
fn view(objects: &[Value]) -> View {
    let mut view = View::new();
    for object in objects {
        let plural = if object["kind"] == "Node" { "nodes" } else { "pods" };
        let kind = api_kinds::find_stored("", plural).unwrap();
        let mut object = object.clone();
        object["apiVersion"] = "v1".into();
        kind.strategy.set_defaults(&mut object);
        view.put(api::header::unstored_record(kind, &object).unwrap());
    }
    view
}

fn pod(name: &str, cpu: &str) -> Value {
    let container = json!({"name": "main", "image": "image", "resources": {"requests": {"cpu": cpu}}});
    json!({"kind": "Pod", "metadata": {"name": name, "namespace": "default"}, "spec": {"containers": [container]}})
}

fn pool(name: &str, cpu: u32, [size, max_size]: [u32; 2]) -> Pool {
    let node = json!({"status": {"allocatable": {"cpu": cpu, "memory": "8Gi", "pods": 110}}}).to_string();
    Pool { name: name.to_owned(), size, min_size: 0, max_size, node }
}

#[test]
fn pools_grow_for_the_pods_that_fit_nowhere_else() {
    let node = json!({"kind": "Node", "metadata": {"name": "a"}, "status": {"allocatable": {"cpu": "2", "pods": 9}}});
    let pods: Vec<Value> = ["1", "2", "3", "4"].map(|name| pod(name, "1500m")).into();
    let view = view(&[vec![node], pods].concat());
    let check = |pools: &[Pool], wanted: &[(&str, u32)]| {
        let sizes = wanted_sizes(&view, pools, &HashMap::new());
        let sizes: Vec<(&str, u32)> = sizes.iter().map(|(name, size)| (name.as_str(), *size)).collect();
        assert_eq!(sizes, wanted, "{pools:?}");
    };
    // One of the four has room on the node that is there.
    check(&[pool("small", 2, [0, 9])], &[("small", 3)]);
    check(&[pool("small", 2, [2, 9])], &[("small", 3)]);
    check(&[pool("small", 2, [3, 9])], &[]);
    check(
        &[pool("tiny", 1, [0, 9]), pool("small", 2, [0, 2]), pool("large", 8, [0, 9])],
        &[("small", 2), ("large", 1)],
    );
    let unreadable = Pool { node: "none".to_owned(), ..pool("small", 2, [0, 9]) };
    check(&[unreadable], &[]);
}

#[test]
fn a_template_is_decoded_like_the_node_of_a_client() {
    let decode = |node: Value| template(&Pool { node: node.to_string(), ..pool("small", 2, [0, 9]) });
    assert_eq!(decode(json!({"unknown": 1})).unwrap().get("unknown"), None);
    for node in [json!([]), json!({"spec": 17}), json!({"status": {"allocatable": {"cpu": "many"}}})] {
        assert!(decode(node.clone()).is_err(), "{node}");
    }
}
