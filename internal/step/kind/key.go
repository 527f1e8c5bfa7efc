package kind

import (
	"weir/internal/base/fieldpath"
	"weir/internal/step/jq"
)

// IsValidKey reports whether a value, as JSON, can be the key of a line or a row. null and the empty string cannot, and neither can an array
// or an object in which no item can. They are what a filter gives for missing fields, so they say nothing of which lines belong together.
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
