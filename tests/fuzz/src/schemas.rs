//! Custom resources: their definitions, schemas and values.

use api::structural::StructuralSchema;
use serde_json::Value;

/// A schema, and on the second line a value. The schema says the same after a round trip, and pruning is done at once.
pub(crate) fn structural(data: &[u8]) {
    let Some((schema, value)) = crate::split_first_line(data) else { return };
    let (Ok(schema), Ok(mut value)) = (serde_json::from_str(schema), serde_json::from_str::<Value>(value)) else {
        return;
    };
    let Ok(schema) = StructuralSchema::parse(&schema) else { return };
    let again = StructuralSchema::parse_part(&schema.to_json());
    schema.set_defaults(&mut value);
    assert_eq!(schema.validate(&value), again.validate(&value));
    schema.prune(&mut value, &mut Vec::new());
    let mut unknown = Vec::new();
    let pruned = value.clone();
    schema.prune(&mut value, &mut unknown);
    assert_eq!((value, unknown), (pruned, Vec::new()));
}

/// Every valid definition has kinds.
pub(crate) fn definition(data: &[u8]) {
    let Ok(mut definition) = serde_json::from_slice::<Value>(data) else { return };
    if !definition.is_object() {
        return;
    }
    let kind = api_kinds::find("apiextensions.k8s.io", "v1", "customresourcedefinitions").unwrap();
    kind.strategy.set_defaults(&mut definition);
    kind.strategy.prepare_create(&mut definition);
    if kind.strategy.validate_create(&definition).is_empty() && kind.strategy.validate(&definition).is_empty() {
        let kinds = api_kinds::custom::kinds(&definition).unwrap_or_else(|error| panic!("{definition}: {error}"));
        assert!(!kinds.is_empty(), "{definition}");
    }
}
