package rerun

// This file has the rules of Decide that apply only in the data directory of weir run or weir up. There, all nodes stop
// between two runs, so records in flight outlive a run, and taps without a position deliver their input again.

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"weir/internal/connector"
	"weir/internal/plan"
)

// DirectoryFacts describes what the last run has left in a data directory and in the output, and how the input has
// changed since.
type DirectoryFacts struct {
	Plan *plan.Plan // the plan of the new run
	// CommandObstacle explains why the positions of another subcommand cannot pass to this run, or is "".
	CommandObstacle string
	// ColumnsObstacle explains why the run cannot continue with Fingerprint.Columns, or is "".
	ColumnsObstacle string

	Unfinished       bool // the last run did not reach the end of its input
	SinksHaveRecords bool // sinks may hold records of an unfinished run
	StoppedAtBadLine bool // the last run failed on bad input, after sinks had stored some records

	// A release before 0.5.0 stored hashes instead of a fingerprint. These fields say which of those differ now.
	LegacyTotalsChanged, LegacyIDsChanged bool

	// These fields are set only while records are in flight. AddedFile is set only if the folder has moved.
	ChangedFile, AddedFile string
	FolderMoved            bool

	NonEmptyOutputs []string // the sinks whose file or database exists and is not empty
	SpooledRoles    []string // the totaling roles that still hold lines of earlier runs
	ReplayedRoles   []string // the roles whose dead letters the new run replays
	HasKeptLetters  bool     // the last --from-start has kept dead letters
	StdinIsFile     bool     // stdin is a regular file, and so is no live stream
}

// isReplaying reports whether the new run replays dead letters. f may be nil.
func (f *DirectoryFacts) isReplaying() bool { return f != nil && len(f.ReplayedRoles) > 0 }

// applyRules adds to v, which holds the result of comparing the plans. replacingSinks is CompareResult.BeginFiles.
func (f *DirectoryFacts) applyRules(v *Verdict, replacingSinks []string, harms map[string]connector.RepeatHarm) {
	v.Refusal = cmp.Or(v.Refusal, orStartOver(cmp.Or(f.CommandObstacle, f.checkLegacyHashes(), f.checkInputInFlight(), f.checkOverwrite(replacingSinks),
		f.ColumnsObstacle)))
	if f.isReplaying() && f.HasKeptLetters {
		v.Notes = append(v.Notes, "warning: dead letters were kept when the pipeline started over, so the replay duplicates those whose lines were read again")
	}
	for _, tap := range repeatingTaps(f.Plan) {
		risk := f.duplicateRisk(tap)
		if harms[tap].SideEffect != "" { // checkRestartedTaps has the user confirm that the lines are new.
			risk = ""
		}
		v.DuplicateRisk = cmp.Or(v.DuplicateRisk, risk)
		v.Refusal = cmp.Or(v.Refusal, f.checkRepeatingTap(tap, risk))
		if f.Unfinished {
			v.Notes = append(v.Notes, "warning: role "+tap+" starts over, and the sinks keep what the unfinished run has written")
		}
	}
}

// checkRestartedTaps rejects stdin or a program after an unfinished run, if its lines have had side effects. After a
// finished run, its lines are new input.
func (f Facts) checkRestartedTaps() (rejection string) {
	if f.Directory == nil || !f.Directory.Unfinished {
		return ""
	}
	d := f.diff()
	for _, tap := range repeatingTaps(f.Directory.Plan) {
		rejection = cmp.Or(rejection, f.harmOfRepeats(d, tap).RejectRepeat("role "+tap+" starts over after an unfinished run"))
	}
	return rejection
}

func (f *DirectoryFacts) checkLegacyHashes() string {
	switch {
	case f.LegacyTotalsChanged:
		return "it has partial sums of an aggregate that this file lacks: run the earlier file to its end"
	case f.LegacyIDsChanged:
		return "it has ended with records in flight, which another graph or step would deliver twice: " +
			"run the earlier file until it ends or you stop it with Ctrl-C"
	}
	return ""
}

// checkInputInFlight rejects a change of the input that would give the records in flight other IDs.
func (f *DirectoryFacts) checkInputInFlight() string {
	const inFlight = " while records are in flight, so their lines may arrive twice: "
	switch {
	case f.AddedFile != "":
		return f.AddedFile + " is new, and the folder has moved" + inFlight + "move that file elsewhere until the run has ended"
	case f.ChangedFile != "":
		return f.ChangedFile + " has changed" + inFlight + "put it back until the run has ended"
	}
	for _, name := range f.Plan.Roles() {
		// The nodes of a Shared tap divide its files by their paths.
		if t := f.Plan.Traits(name).Tap; f.FolderMoved && f.Plan.File().Roles[name].Shared && (t.File != "" || len(t.Globs) > 0) {
			return "the folder of the shared role " + name + " has moved" + inFlight + "move it back until the run has ended"
		}
	}
	return ""
}

func (f *DirectoryFacts) checkOverwrite(replacingSinks []string) string {
	for _, name := range replacingSinks {
		if slices.Contains(f.NonEmptyOutputs, name) {
			return "role " + name + " would replace " + f.Plan.Traits(name).Sink.File +
				" with the results of only the new input: set append: true, move that file away"
		}
	}
	return ""
}

// checkRepeatingTap rejects a tap without a position that would deliver lines which a role already has. risk is the tap's
// duplicateRisk. It is certain only for a file on stdin: a pipe or a program may be a live stream, which must be able to
// restart.
func (f *DirectoryFacts) checkRepeatingTap(tap, risk string) string {
	p := f.Plan
	downstream := slices.Sorted(maps.Keys(p.Downstream(tap)))
	switch {
	case f.StoppedAtBadLine && slices.ContainsFunc(downstream, func(name string) bool { return appendsOnce(p.Traits(name).Sink) }):
		return orStartOver("its sinks have the lines before the bad one, and role " + tap + " starts over, so lines may arrive twice: " +
			"give only the remaining input to a run with a new --data-dir")
	case risk != "" && f.StdinIsFile && p.Traits(tap).Tap.Stdin:
		return risk + ", so lines may arrive twice: start over with --from-start"
	}
	for _, name := range downstream {
		if p.IsTotaling(name) && (f.isReplaying() || slices.Contains(f.SpooledRoles, name)) {
			return "role " + tap + " starts over, so role " + name + " would count lines twice; give all input to a run with --from-start"
		}
	}
	return ""
}

// duplicateRisk describes a role that may still hold the lines which a tap without a position delivered in an unfinished
// run. It returns "" if there is none.
func (f *DirectoryFacts) duplicateRisk(tap string) string {
	for _, name := range downstreamUntilTotals(f.Plan, tap) {
		if f.SinksHaveRecords && (f.mayHaveStoredLines(name) || CountsIncrementally(f.Plan, name) && f.Plan.WouldCountTwice(tap, name)) {
			return "role " + tap + " starts over, and role " + name + " keeps what an unfinished run has written"
		}
	}
	return ""
}

// appendsOnce reports whether a sink is meant to store each line once, but recognizes a line only by its record's ID.
func appendsOnce(s connector.SinkTraits) bool {
	return s.Repeats >= connector.DuplicatesOnOtherNode && !s.Upserts
}

// mayHaveStoredLines reports whether a role is a sink that may already hold lines, and would store them again.
func (f *DirectoryFacts) mayHaveStoredLines(name string) bool {
	s := f.Plan.Traits(name).Sink
	if keepsNothing := s.Stores == connector.StoresText && s.File == "" && s.Objects == ""; keepsNothing || !appendsOnce(s) {
		return false
	}
	// Only a single file can be known to be empty. A Parquet sink, which delays its acks, may have rows in a hidden file.
	path := cmp.Or(s.File, s.Database)
	return path == "" || s.Rotates || s.HoldsAcks || strings.Contains(path, "{") || slices.Contains(f.NonEmptyOutputs, name)
}
