//! Keeps nodes from pulling an image that was loaded for the test. Pure.
//!
//! The tag `latest` defaults to `imagePullPolicy: Always`. The pull would fail, or replace the image under test.

use api::json::{items_mut, text};
use registry_client::Reference;
use serde_json::Value;

/// Sets `IfNotPresent` in the containers that run a loaded image and have no policy.
///
/// Returns the loaded images that are pulled nevertheless, because the object asks for that.
pub(super) fn prefer_loaded(object: &mut Value, loaded: &[Reference]) -> Vec<String> {
    let pointer = match (text(object, "/apiVersion"), text(object, "/kind")) {
        ("v1", "Pod") => "/spec",
        ("batch/v1", "CronJob") => "/spec/jobTemplate/spec/template/spec",
        ("v1" | "apps/v1" | "batch/v1", _) => "/spec/template/spec",
        _ => return Vec::new(),
    };
    let Some(pod) = object.pointer_mut(pointer) else { return Vec::new() };

    let mut pulled = Vec::new();
    for list in ["initContainers", "containers"] {
        for container in items_mut(pod, list) {
            let image = text(container, "/image");
            if !image.parse().is_ok_and(|image| loaded.contains(&image)) {
                continue;
            }
            match text(container, "/imagePullPolicy") {
                "" => container["imagePullPolicy"] = "IfNotPresent".into(),
                "Always" => pulled.push(image.to_owned()),
                _ => {}
            }
        }
    }
    pulled
}

#[test]
fn only_loaded_images_without_a_policy_are_changed() {
    use serde_json::json;

    let cron_job = |containers: Value| {
        let template = json!({"spec": {"template": {"spec": {"containers": containers}}}});
        json!({"apiVersion": "batch/v1", "kind": "CronJob", "spec": {"jobTemplate": template}})
    };
    let (other, explicit) = (json!({"image": "other"}), json!({"image": "app:latest", "imagePullPolicy": "Always"}));
    let mut object = cron_job(json!([{"image": "app"}, other, explicit]));

    assert_eq!(prefer_loaded(&mut object, &["docker.io/library/app:latest".parse().unwrap()]), ["app:latest"]);
    assert_eq!(object, cron_job(json!([{"image": "app", "imagePullPolicy": "IfNotPresent"}, other, explicit])));
}
