// Package export_wit_world prefers nodes by a label: the higher its number, the better.
package export_wit_world

import (
	"strconv"

	settings "example.com/go-scheduler/build/bireme_scheduler_settings"
	. "example.com/go-scheduler/build/bireme_scheduler_types"
)

// Declare names the functions and fields that the plugin needs.
func Declare() Declaration {
	label := MakeNodeFieldLabel(settings.Get("label").SomeOr("rating"))
	return Declaration{Functions: []Function{Function_Score}, NodeFields: []NodeField{label}}
}

// Score returns a number from 0 to 100 for each node.
func Score(_ []Value, nodes Nodes) []uint8 {
	scores := make([]uint8, nodes.Count)
	for i, label := range nodes.Columns[0].Texts() {
		if rating, err := strconv.ParseUint(label.SomeOr(""), 10, 32); err == nil {
			scores[i] = uint8(min(rating, 100))
		}
	}
	return scores
}

// Filter and Order are not declared, so they are never called.
func Filter([]Value, Nodes) []Refusal { return nil }
func Order([][]Value) []int64         { return nil }
