package spec_test

import (
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/node/spec"
)

func fileOf(f *spec.File) *pipefile.File { return (*pipefile.File)(f) }

func planOf(f *spec.File) *plan.Plan { return plan.New(fileOf(f), plan.RunMode{}) }
