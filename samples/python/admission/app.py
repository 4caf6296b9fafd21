"""Wants a label on every object, and notes in an annotation who made it."""

import wit
from wit.imports.bireme.admission_v1 import settings
from wit.imports.bireme.admission_v1.objects import Object
from wit.imports.bireme.admission_v1.types import Effect, Effect_Refuse, Effect_SetText, Field, Operation, Request


@wit.guest
class Plugin(wit.WorldExports):
    def review(self, request: Request, object: Object | None, old_object: Object | None) -> list[Effect]:
        if object is None:  # a deletion
            return []
        label = settings.get("label") or "team"
        # In a JSON pointer, the slash in a key such as app.kubernetes.io/name is written as ~1.
        if object.text("/metadata/labels/" + label.replace("/", "~1")) is None:
            return [Effect_Refuse(f"a {request.kind} needs the label {label}")]
        if request.operation != Operation.CREATE:
            return []
        return [Effect_SetText(Field("/metadata/annotations/made-by", request.user.name))]
