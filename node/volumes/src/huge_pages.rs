//! Page sizes of huge page volumes (`medium: HugePages` and `HugePages-<size>`).

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{PodSpec, ResourceRequirements};
use node_client::pod;
use std_ext::CollectBTree;

/// The page size in bytes: the one that the medium names, or the only one that the pod requests. Pages that the pod
/// does not request cannot be used.
pub(super) fn size(medium: &str, spec: &PodSpec) -> Result<u64, String> {
    let bytes =
        |text: &str| text.parse::<api::quantity::Quantity>().ok().and_then(|size| u64::try_from(size.bytes()).ok());
    let containers =
        spec.containers.iter().chain(pod::init_containers(spec)).filter_map(|container| container.resources.as_ref());
    let requests = |resources: &ResourceRequirements| resources.requests.clone().unwrap_or_default().into_keys();
    let requested = containers.chain(&spec.resources).flat_map(requests);
    let requested: BTreeSet<u64> = requested.filter_map(|name| bytes(name.strip_prefix("hugepages-")?)).collect_btree();
    let named_size = medium.strip_prefix("HugePages-").and_then(bytes);
    let mut sizes = requested.into_iter().filter(|size| named_size.is_none_or(|named_size| *size == named_size));
    match (sizes.next(), sizes.next()) {
        (Some(size), None) => Ok(size),
        (Some(_), Some(_)) => {
            Err(format!("medium: {medium} can't be used if container requests multiple huge page sizes"))
        }
        (None, _) => Err(format!(
            "medium {medium}: hugePages storage requested, but there is no resource request for huge pages"
        )),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(medium: &str, requests: &[&str], expected: Result<u64, &str>) {
        let requests: serde_json::Map<_, _> = requests.iter().map(|name| ((*name).to_owned(), "1Gi".into())).collect();
        let spec = json!({ "containers": [{ "name": "c", "resources": { "requests": requests } }] });
        let actual = size(medium, &serde_json::from_value(spec).unwrap());
        assert_eq!(actual, expected.map_err(ToOwned::to_owned), "{medium}");
    }

    #[test]
    fn a_volume_uses_the_page_size_that_the_pod_requests() {
        let both = ["hugepages-2Mi", "hugepages-1Gi", "memory"];
        check("HugePages", &both[..1], Ok(2 << 20));
        check("HugePages-1Gi", &both, Ok(1 << 30));
        let several = "medium: HugePages can't be used if container requests multiple huge page sizes";
        check("HugePages", &both, Err(several));
        let none = "hugePages storage requested, but there is no resource request for huge pages";
        check("HugePages", &both[2..], Err(&format!("medium HugePages: {none}")));
        check("HugePages-1Gi", &both[..1], Err(&format!("medium HugePages-1Gi: {none}")));
    }
}
