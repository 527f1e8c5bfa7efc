package roleconfig

import "cmp"

// Key identifies a role of a pipeline.
type Key struct{ Pipeline, Role string }

// Compare orders keys by pipeline, then by role.
func (k Key) Compare(other Key) int {
	return cmp.Or(cmp.Compare(k.Pipeline, other.Pipeline), cmp.Compare(k.Role, other.Role))
}
