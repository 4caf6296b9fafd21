//! DeviceClass: selects devices and their configuration.

use api::field::{Errors, Field};
use api::field_error::FieldError;
use api::json;
use api::kind::{Column, Flags, Generation, Kind, Scope, Strategy};
use api::meta::Timestamp;
use serde_json::{Value, json};

use super::device_selection::{validate_config, validate_selectors};
use super::{GROUP, no_effect_warning};
use crate::kinds::{AGE, NAME, base, cells};
use crate::resource_name::is_extended;

const COLUMNS: &[Column] = &[NAME, AGE];
const PLURAL: &str = "deviceclasses";

pub(in crate::kinds) fn kind() -> Kind {
    Kind {
        scope: Scope::Cluster,
        columns: COLUMNS.into(),
        flags: Flags { returns_deleted: true, generation: Generation::Always, ..Flags::default() },
        schema: "io.k8s.api.resource.v1.DeviceClass",
        ..base(GROUP, "DeviceClass", PLURAL, DeviceClass)
    }
}

#[derive(Debug)]
struct DeviceClass;

impl Strategy for DeviceClass {
    fn set_defaults(&self, object: &mut Value) {
        json::set_default(object, "spec", json!({}));
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let spec = Field::root(object).at("spec");
        let extended = spec.at("extendedResourceName");
        let mut errors = validate_selectors(&spec.at("selectors"));
        errors.extend(validate_config(&spec.at("config"), |_| Errors::new()));
        if extended.is_set() && !is_extended(extended.text()) {
            errors.push(extended.invalid("must be a valid extended resource name"));
        }
        errors
    }

    fn warnings(&self, _object: &Value) -> Vec<String> {
        no_effect_warning(PLURAL)
    }

    fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        vec![cells::name(object), cells::age(object, now)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::tests::check;
    use expect_test::expect;

    #[test]
    fn selectors_and_configuration_are_validated() {
        let class = |spec: Value| json!({"metadata": {"name": "c"}, "spec": spec});
        let valid = json!({"selectors": [{"cel": {"expression": "true"}}], "extendedResourceName": "a.b/gpu",
            "config": [{"opaque": {"driver": "a.b", "parameters": {"a": 1}}}]});
        check(&DeviceClass, &class(valid), &expect![""]);
        let long = "x".repeat(10_241);
        let bad = json!({"selectors": [{}, {"cel": {}}, {"cel": {"expression": long}}], "config": [{"opaque": {"driver": "a"}}],
            "extendedResourceName": "kubernetes.io/gpu"});
        check(
            &DeviceClass,
            &class(bad),
            &expect![[r#"
            spec.selectors[0].cel: Required value
            spec.selectors[1].cel.expression: Required value
            spec.selectors[2].cel.expression: Too long: may not be more than 10240 bytes
            spec.config[0].opaque.parameters: Required value
            spec.extendedResourceName: Invalid value: "kubernetes.io/gpu": must be a valid extended resource name"#]],
        );
        let walk = "device.attributes.all(a, device.attributes.all(b, device.attributes.all(c, device.attributes.all(d, true))))";
        check(
            &DeviceClass,
            &class(json!({"selectors": [{"cel": {"expression": walk}}]})),
            &expect!["spec.selectors[0].cel.expression: Forbidden: too complex, exceeds cost limit"],
        );
        for (name, extended) in [("a.b/c", true), ("cpu", false), ("requests.a/b", false), ("x.kubernetes.io/b", false)]
        {
            assert_eq!(is_extended(name), extended, "{name}");
        }
        let row = DeviceClass.cells(&class(json!({})), Timestamp::UNIX_EPOCH);
        assert_eq!(row, [json!("c"), json!("<unknown>")]);
    }
}
