// Package export_wit_world wants a label on every object, and notes in an annotation who made it.
package export_wit_world

import (
	"fmt"
	"strings"

	wit "go.bytecodealliance.org/pkg/wit/types"

	. "example.com/go-admission/build/bireme_admission_objects"
	settings "example.com/go-admission/build/bireme_admission_settings"
	. "example.com/go-admission/build/bireme_admission_types"
)

// Review answers a request to write an object.
func Review(request Request, object, _ wit.Option[*Object]) []Effect {
	if object.IsNone() { // a deletion
		return nil
	}
	label := settings.Get("label").SomeOr("team")
	// In a JSON pointer, the slash in a key such as app.kubernetes.io/name is written as ~1.
	if object.Some().Text("/metadata/labels/" + strings.ReplaceAll(label, "/", "~1")).IsNone() {
		return []Effect{MakeEffectRefuse(fmt.Sprintf("a %s needs the label %s", request.Kind, label))}
	}
	if request.Operation != Operation_Create {
		return nil
	}
	return []Effect{MakeEffectSetText(Field{Pointer: "/metadata/annotations/made-by", Value: request.User.Name})}
}
