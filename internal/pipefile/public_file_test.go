package pipefile_test

import (
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/specfile"
	"weir/topology"
)

func fileOf(f *specfile.File) *pipefile.File { return (*pipefile.File)(f) }

func planOf(f *specfile.File) *plan.Plan { return plan.New(fileOf(f), plan.RunMode{}) }

// adopt returns a copy of f in which the role uses the settings of the cluster's pipeline p, or f itself if the role
// needs no change. It fails if p differs in a setting that determines how the role's program must respond to its input,
// such as the key "mode", because a program is written for one such protocol.
func adopt(f *specfile.File, p topology.Pipeline, role string) (*specfile.File, error) {
	local := planOf(f)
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
	return (*specfile.File)(adopted.File()), nil
}
