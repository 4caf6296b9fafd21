//! `--gpus` and `--device VENDOR/CLASS=NAME`, which are both served by CDI.

use runtime_contract::ContainerDevices;

use crate::error::{Error, Result};
use crate::model::HostConfig;

/// Maximum number of GPUs that a request may count.
const COUNT_MAX: i64 = 1024;

/// Returns the CDI devices of a container's device requests.
pub(crate) fn requested_devices(host: &HostConfig) -> Result<ContainerDevices> {
    let mut cdi = Vec::new();
    for request in host.device_requests.iter().flatten() {
        let ids = request.device_ids.clone().unwrap_or_default();
        let kind = match request.driver.as_str() {
            "cdi" => {
                cdi.extend(ids);
                continue;
            }
            "" | "nvidia" => "nvidia.com/gpu",
            "amd" => "amd.com/gpu",
            other => {
                return Err(Error::unsupported(format!("the device driver {other:?} (HostConfig.DeviceRequests)")));
            }
        };

        let ids = match request.count {
            0 => ids,
            -1 if ids.is_empty() => vec!["all".to_owned()],
            count @ 1..=COUNT_MAX if ids.is_empty() => (0..count).map(|index| index.to_string()).collect(),
            count => return Err(Error::invalid("number of GPUs", &count.to_string(), "either a number or device IDs")),
        };
        cdi.extend(ids.iter().map(|id| format!("{kind}={id}")));
    }
    Ok(ContainerDevices { files: Vec::new(), cdi })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn gpus_become_cdi_names() {
        let names = |request| {
            let host = serde_json::from_value(json!({"DeviceRequests": [request]})).unwrap();
            requested_devices(&host).ok().map(|devices| devices.cdi.join(" "))
        };
        assert_eq!(names(json!({"Count": -1})).unwrap(), "nvidia.com/gpu=all");
        assert_eq!(names(json!({"Count": 2, "Driver": "amd"})).unwrap(), "amd.com/gpu=0 amd.com/gpu=1");
        assert_eq!(names(json!({"DeviceIDs": ["GPU-1"]})).unwrap(), "nvidia.com/gpu=GPU-1");
        assert_eq!(names(json!({"Count": 1, "DeviceIDs": ["0"]})), None);
    }
}
