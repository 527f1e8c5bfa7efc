package runner

// Writable reports whether a role runs here and could emit a small record now.
//
// Deprecated: It serves only the deprecated method of the same name in package node.
func (rn *Runner) Writable(key Key) bool {
	r := rn.findRole(key)
	return r != nil && r.outlet != nil && r.outlet.Writable()
}
