package kind

import (
	"weir/internal/base/fieldpath"
	"weir/internal/step/jq"
)

// IsValidKey reports whether a JSON value can serve as the key of a line or a row, as in the dedupe and lookup steps.
// null and the empty string cannot, and neither can an array or object that contains no valid key. Filters produce such
// values for missing fields, so they do not indicate which lines belong together.
func IsValidKey(value []byte) bool {
	switch jq.KindOf(value) {
	case jq.Null:
		return false
	case jq.String:
		return len(value) > len(`""`)
	case jq.Array, jq.Object:
		for _, item := range fieldpath.Members(value) {
			if IsValidKey(item) {
				return true
			}
		}
		return false
	}
	return true
}
