package kind

import (
	"weir/internal/base/fieldpath"
	"weir/internal/expr/jq"
)

// IsValidKey reports whether a JSON value can serve as the key of a line, as in the "dedupe" step, or of a table row, as
// in the "lookup" step. null and the empty string cannot, and neither can an array or object that contains no valid key.
//
// A key is computed by a jq filter, which yields such values for a line that lacks the fields. If they counted as keys,
// all those unrelated lines would be treated as having the same key.
func IsValidKey(value []byte) bool {
	switch jq.KindOf(value) {
	case jq.Null:
		return false
	case jq.String:
		return len(value) > len(`""`)
	case jq.Array, jq.Object:
		for _, item := range fieldpath.Members(value) { // Members yields the items of an array too.
			if IsValidKey(item) {
				return true
			}
		}
		return false
	}
	return true
}
