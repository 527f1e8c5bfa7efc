package specfile_test

import (
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/specfile"
)

func fileOf(f *specfile.File) *pipefile.File { return (*pipefile.File)(f) }

func planOf(f *specfile.File) *plan.Plan { return plan.New(fileOf(f), plan.RunMode{}) }
