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

	// A release before 0.5.0 stored hashes instead of a fingerprint. These fields say which of those differ now.
	LegacyTotalsChanged, LegacyIDsChanged bool

	// These fields are set only while records are in flight. AddedFile is set only if the folder has moved.
	ChangedFile, AddedFile string
	FolderMoved            bool

	NonEmptyOutputs []string // the sinks whose file or database exists and is not empty
	SpooledRoles    []string // the totaling roles that still hold lines of earlier runs
	ReplayedRoles   []string // the roles whose dead letters the new run replays
	HasKeptLetters  bool     // the last --from-start has kept dead letters
}

// isReplaying reports whether the new run replays dead letters. f may be nil.
func (f *DirectoryFacts) isReplaying() bool { return f != nil && len(f.ReplayedRoles) > 0 }

// check returns the first rejection by the rules of this file. replacingSinks is CompareResult.BeginFiles. f may be nil.
func (f *DirectoryFacts) check(replacingSinks []string) *Reason {
	if f == nil {
		return nil
	}
	return cmp.Or(orStartOver(cmp.Or(Quote(f.CommandObstacle), f.checkLegacyHashes(), f.checkInputInFlight(), f.checkOverwrite(replacingSinks),
		Quote(f.ColumnsObstacle))), f.checkRecountedTaps())
}

// notes returns the warnings for a run that resumes. f may be nil.
func (f *DirectoryFacts) notes() (notes []*Reason) {
	if f.isReplaying() && f.HasKeptLetters {
		notes = append(notes, replayDuplicates.with().asWarning())
	}
	if f != nil && f.Unfinished {
		for _, tap := range repeatingTaps(f.Plan) {
			notes = append(notes, tapRestarts.with(tap).asWarning())
		}
	}
	return notes
}

// checkRestartedTaps rejects resuming an unfinished run of stdin or a program, whose first lines may have had results. Only the
// user knows whether the tap will deliver those again.
func (f Facts) checkRestartedTaps() *Reason {
	if f.Directory == nil || !f.Directory.Unfinished || f.AllowDuplicates {
		return nil
	}
	p := f.Directory.Plan
	for _, tap := range repeatingTaps(p) {
		if rejection := f.harmOfRepeats(f.diff(), tap).RejectRepeat(restartsAfterUnfinished.with(tap).String()); rejection != "" {
			return Quote(rejection)
		}
		for _, name := range downstreamUntilTotals(p, tap) {
			mayHaveLines := f.Directory.mayHaveStoredLines(name) || CountsIncrementally(p, name) && p.WouldCountTwice(tap, name)
			if mayHaveLines && f.Directory.SinksHaveRecords && !p.Endless() {
				return restartDoubles.with(restartsAfterUnfinished.with(tap), name, f.AdviceToUpdate())
			}
		}
	}
	return nil
}

func (f *DirectoryFacts) checkLegacyHashes() *Reason {
	switch {
	case f.LegacyTotalsChanged:
		return legacyTotalsChanged.with()
	case f.LegacyIDsChanged:
		return legacyIDsChanged.with()
	}
	return nil
}

// checkInputInFlight rejects a change of the input that would give the records in flight other IDs.
func (f *DirectoryFacts) checkInputInFlight() *Reason {
	switch {
	case f.AddedFile != "":
		return fileAddedInFlight.with(f.AddedFile)
	case f.ChangedFile != "":
		return fileChangedInFlight.with(f.ChangedFile)
	}
	for _, name := range f.Plan.Roles() {
		// The nodes of a Shared tap divide its files by their paths.
		if t := f.Plan.Traits(name).Tap; f.FolderMoved && f.Plan.File().Roles[name].Shared && (t.File != "" || len(t.Globs) > 0) {
			return folderMovedInFlight.with(name)
		}
	}
	return nil
}

func (f *DirectoryFacts) checkOverwrite(replacingSinks []string) *Reason {
	for _, name := range replacingSinks {
		if slices.Contains(f.NonEmptyOutputs, name) {
			return wouldOverwrite.with(name, f.Plan.Traits(name).Sink.File)
		}
	}
	return nil
}

// checkRecountedTaps rejects a tap without a position whose lines a total may already hold.
func (f *DirectoryFacts) checkRecountedTaps() *Reason {
	for _, tap := range repeatingTaps(f.Plan) {
		for _, name := range slices.Sorted(maps.Keys(f.Plan.Downstream(tap))) {
			if f.Plan.IsTotaling(name) && (f.isReplaying() || slices.Contains(f.SpooledRoles, name)) {
				return restartRecounts.with(tap, name)
			}
		}
	}
	return nil
}

// mayHaveStoredLines reports whether a role is a sink that may already hold lines, and would store them again because it
// recognizes a line only by its record's ID.
func (f *DirectoryFacts) mayHaveStoredLines(name string) bool {
	s := f.Plan.Traits(name).Sink
	keepsNothing := s.Stores == connector.StoresText && s.File == "" && s.Objects == ""
	if keepsNothing || s.Repeats < connector.DuplicatesOnOtherNode || s.Upserts {
		return false
	}
	// Only a single file can be known to be empty. A Parquet sink, which delays its acks, may have rows in a hidden file.
	path := cmp.Or(s.File, s.Database)
	return path == "" || s.Rotates || s.HoldsAcks || strings.Contains(path, "{") || slices.Contains(f.NonEmptyOutputs, name)
}
