package datadir

import (
	"weir/internal/failure/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
)

// ChooseDefaults returns the file that a run in the data directory at path must use, which is f unless an earlier release has left
// an unfinished run there. notify may get a warning. See rerun.DecideDefaults.
func ChooseDefaults(path string, f *pipefile.File, request rerun.Request, notify func(string)) (*pipefile.File, error) {
	if path == "" || len(f.Defaults()) == 0 {
		return f, nil
	}
	d := &Dir{Path: path, plan: plan.New(f, plan.RunMode{})}
	prev, err := d.loadResumeState()
	isUnused := prev.PlanFingerprint == nil && len(prev.Used) == 0
	if err != nil || isUnused || d.ResetPending() { // Decide reports the error, unless the run starts over.
		return f, nil
	}
	verdict := rerun.DecideDefaults(f, request, prev.fingerprint(), prev.roleProgress(), prev.Open)
	if verdict.Rejection != nil {
		return nil, exitcode.Errorf(exitcode.Config, "cannot resume from data directory %q: %s", path, verdict.Rejection)
	}
	if verdict.Note != nil {
		notify(verdict.Note.NoteText())
	}
	return f.WithoutDefaults(verdict.Withheld)
}
