package runner

// Writable reports whether a role runs here and could emit a small record now.
//
// Deprecated: It serves only the deprecated method of the same name in package node.
func (rn *Runner) Writable(key Key) bool {
	rn.mu.Lock()
	r := rn.roles[key]
	rn.mu.Unlock()
	return r != nil && r.outlet != nil && r.outlet.Writable()
}
