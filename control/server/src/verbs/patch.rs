//! Patches an object with one of three patch types.

use std::borrow::Cow;

use api::schema::{Schema, Type, with_zero_values};
use api::status::Status;
use api_wire::decode::{FieldValidation, PatchContext, Target};
use api_wire::patch::PatchType;
use bytes::Bytes;
use serde_json::Value;

use crate::core::{Core, Part, WriteRequest, WriteResult, to_served_version};
use crate::errors;
use crate::verbs::modify::NewState;

/// Content type of server-side apply, in JSON or YAML.
const APPLY: &str = "application/apply-patch+yaml";

/// Whether a patch is a server-side apply.
pub(crate) fn is_apply(content_type: Option<&str>) -> bool {
    content_type.and_then(|text| text.split(';').next()).is_some_and(|media_type| media_type.trim() == APPLY)
}

/// An undecoded patch.
#[derive(Clone, Debug)]
pub(crate) struct Patch {
    patch_type: PatchType,
    text: Bytes,
}

impl Patch {
    /// A patch of the type in `Content-Type`.
    ///
    /// # Errors
    /// 415 for other types. Server-side apply is detected by [`is_apply`].
    pub(crate) fn of(content_type: Option<&str>, text: Bytes) -> Result<Self, Status> {
        let patch_type = PatchType::parse(content_type.unwrap_or_default()).ok_or_else(errors::unsupported_patch)?;
        Ok(Self { patch_type, text })
    }

    /// A merge patch of one of our own components.
    pub(crate) fn merge(content: &Value) -> Self {
        Self { patch_type: PatchType::Merge, text: content.to_string().into() }
    }

    /// Applies the patch to an object, and validates the result. Also returns warnings.
    pub(crate) fn apply<'a>(
        &self,
        schema: Option<Type>,
        object: &Value,
        target: impl Into<Target<'a>>,
        validation: FieldValidation,
    ) -> Result<(Value, Vec<String>), Status> {
        // The paths of a JSON patch refer to the object as the client has read it.
        let object = match self.patch_type {
            PatchType::Json => Cow::Owned(with_zero_values(object.clone(), schema)),
            PatchType::Merge | PatchType::Strategic => Cow::Borrowed(object),
        };
        let apply = || self.patch_type.apply(&object, &self.text, schema);
        let patched_object = || apply().unwrap_or_default();
        let context = PatchContext { patch_type: self.patch_type, text: &self.text, patched_object: &patched_object };
        context.decode_result(apply()?, target)?.enforce_for_patch(validation, &context)
    }
}

impl Core {
    /// Patches an object, in the version of the request's kind.
    ///
    /// # Errors
    /// As [`Core::modify`]; 422 if the patch cannot be applied.
    pub(crate) async fn patch(
        &self,
        request: &WriteRequest<'_>,
        part: Part,
        patch: &Patch,
    ) -> Result<WriteResult, Status> {
        if request.kind.custom.is_some() && patch.patch_type == PatchType::Strategic {
            return Err(errors::no_strategic_patch());
        }
        let schema = Schema::find_type(request.kind.schema);
        self.modify(request, part, |old| {
            let before = if request.kind.is_stored() {
                Cow::Borrowed(old)
            } else {
                Cow::Owned(to_served_version(request.kind, old.clone()))
            };
            let (mut object, warnings) =
                patch.apply(schema, &before, request.kind, request.options.field_validation)?;
            request.kind.to_stored(&mut object);
            Ok(NewState { warnings, ..NewState::from_old_state(object, old) })
        })
        .await
    }
}
