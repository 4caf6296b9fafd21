//! Patches. The first line of an input is an object, and the other lines are the patch.

use api::schema::Schema;
use api_wire::decode::PatchContext;
use api_wire::patch::PatchType;
use serde_json::Value;

fn object_and_patch(data: &[u8]) -> Option<(Value, &str)> {
    let (object, patch) = crate::split_first_line(data)?;
    let object: Value = serde_json::from_str(object).ok()?;
    object.is_object().then_some((object, patch))
}

/// A JSON patch with only `test` operations changes nothing.
pub(crate) fn json(data: &[u8]) {
    let Some((object, patch)) = object_and_patch(data) else { return };
    let Ok(patched) = PatchType::Json.apply(&object, patch.as_bytes(), None) else { return };
    let operations: Value = serde_json::from_str(patch).unwrap();
    if operations.as_array().unwrap().iter().all(|operation| operation["op"] == "test") {
        assert_eq!(patched, object);
    }
}

/// A merge patch changes nothing the second time (RFC 7396).
pub(crate) fn merge(data: &[u8]) {
    let Some((object, patch)) = object_and_patch(data) else { return };
    check_idempotence(PatchType::Merge, &object, patch);
}

/// A strategic merge patch without directives changes nothing the second time. The patched Pod is decoded or refused.
pub(crate) fn strategic(data: &[u8]) {
    let Some((object, patch)) = object_and_patch(data) else { return };
    if patch.contains('$') || patch.contains('\\') {
        drop(PatchType::Strategic.apply(&object, patch.as_bytes(), Schema::find_kind("", "v1", "Pod")));
    } else {
        check_idempotence(PatchType::Strategic, &object, patch);
    }
}

fn check_idempotence(patch_type: PatchType, object: &Value, patch: &str) {
    let pod = api_kinds::find("", "v1", "pods").unwrap();
    let schema = Schema::find_kind("", "v1", "Pod");
    let Ok(once) = patch_type.apply(object, patch.as_bytes(), schema) else { return };
    match patch_type.apply(&once, patch.as_bytes(), schema) {
        Ok(twice) => assert_eq!(once, twice),
        // A list that was added by the first patch may lack the merge key that the second one needs.
        Err(error) => assert!(patch_type == PatchType::Strategic, "{once}: {error}"),
    }
    let again = || once.clone();
    drop(PatchContext { patch_type, text: patch.as_bytes(), patched_object: &again }.decode_result(once.clone(), pod));
}
