package specfile

import (
	"weir/topology"
)

// Adopt returns a copy of f in which the role uses the settings of the cluster's pipeline p, or f itself if the role
// needs no change. It fails if p differs in a setting that determines how the role's program must respond to its input,
// such as the key "mode", because a program is written for one such protocol.
func (f *File) Adopt(p topology.Pipeline, role string) (*File, error) {
	local := f.newPlan()
	if _, err := local.File().Adopt(p, role); err != nil { // Unlike a node, the caller may have state of its own step.
		return nil, err
	}
	adopted, err := local.Adopt(p, role)
	switch {
	case err != nil:
		return nil, err
	case adopted == local:
		return f, nil
	}
	return (*File)(adopted.File()), nil
}
