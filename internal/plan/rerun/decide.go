// Package rerun decides whether a second run of a pipeline is safe.
//
// Positions, state and output outlive a run, but they are right only for the pipeline file and the input that made
// them, and a user may change both. weir plan, run, up and apply therefore all take the same steps:
//
//  1. FingerprintOf reduces a plan.Plan to what its progress depends on. The caller stores that with the progress.
//  2. Before the next run, the caller collects Facts: the stored and the new fingerprint, how far each role got, and
//     what has happened to the input, the tables and the stored responses.
//  3. Decide returns a Verdict: continue, start over or reject, with its reasons. Compare has its rules for edits of the file,
//     and the files named decide_* have those for the other facts. messages.go has the wording of all reasons.
//  4. The caller applies the verdict's Actions in their order, and stores Verdict.PlanFingerprint for the next decision.
//
// No verdict lets a run silently lose a line, count one twice, or delete output that cannot be made again. It either
// rejects the run and names a remedy, or states the consequence before anything has changed.
//
// An aggregate over bounded input runs as two roles. The first computes partial sums, and a generated second one, its
// "total", adds them up. Messages use the name that the user has declared in the file.
package rerun

import (
	"cmp"
	"maps"
	"slices"

	"weir/internal/connector"
	"weir/internal/plan"
)

// A Request holds the flags that affect a Verdict.
type Request struct {
	FromStart       bool // discard all progress, and read all input again
	AllowDuplicates bool // a table without upsert, or a role with side effects, may get lines again
	AllowPartial    bool // totals in a table may be replaced by those of a part of the input
	IsPreview       bool // the verdict is for weir plan

	Resume bool // only add what is new, whatever else has changed
	// IsPlain is set together with Update if the update is the default, and no flag has asked for it. See LocalFacts.Mode.
	IsPlain bool

	Update    bool     // resume or start over, whichever gives the output of a fresh run
	RedoFiles []string // the absolute patterns of --redo-file, which needs Update
	RedoWhere string   // the filter of --redo-where, which needs Update

	KeepResults []string // the declared roles whose edits an update accepts
	// KeepsForReplay is set if KeepResults has the roles with dead letters, because of --replay-dead.
	KeepsForReplay bool

	// FlagsToDrop lists the flags of the command that cannot be combined with --from-start.
	FlagsToDrop []string
}

// Facts is everything that a Verdict depends on.
type Facts struct {
	Request
	// Old is the stored fingerprint, under which Progress was made. It is zero if none was stored.
	Old, New Fingerprint
	Progress Progress
	// Framings has the framing of each role that must continue with another one than New has.
	Framings map[string]string
	// HasScheduledResults is set if a pipeline in a cluster has a schedule, and has processed some records to the end.
	HasScheduledResults bool
	// Inspections describes the input of each tap of New, and the table of each sink. Collecting them takes time, so a
	// caller may leave them out unless NeedsDetails returns true.
	Inspections map[string]connector.Inspection
	// Published describes the input of each tap as the runs before an unfinished update have read it. Their output is still the
	// published one. Published is nil if there is no such update.
	Published map[string]connector.Inspection
	// Responses describes the response cache of a data directory.
	Responses StoredResponses

	// The next fields are nil for a pipeline in a cluster. Directory and Results need a data directory, and Directory is nil for
	// --from-start.
	Local     *LocalFacts
	Directory *DirectoryFacts
	Results   *ResultFacts
}

// An Outcome says whether a run may start, and on what progress.
type Outcome int

const (
	Continue Outcome = iota
	StartOver
	Reject
)

// A Verdict is the result of Decide.
type Verdict struct {
	Outcome Outcome
	// Request has the mode of the run, which may be the default.
	Request Request
	// Rejection is set for Reject. It has the cause, what would go wrong, and the remedy.
	Rejection *Reason
	// Summary says what an update has decided, and why.
	Summary *Reason
	// Notes lists the consequences, which the user must see before the run starts. Warnings has those that even a quiet run shows.
	Notes, Warnings []*Reason
	// Actions lists what weir run or weir up must do before its nodes start. The other fields have what those actions need.
	Actions []Action

	// PlanFingerprint is the fingerprint to store. The next edit is compared with it.
	PlanFingerprint Fingerprint
	// KeepOutput lists the sinks whose files StartOver must rename, because it may be unable to write them again. If there
	// are any, the dead letters must be kept too.
	KeepOutput []string
	// LettersKeptMS is the time up to which StartOver must keep the dead letters in any case, or 0.
	LettersKeptMS int64
	// Flush lists the roles that must emit what they hold before StartOver deletes their state, because their input cannot
	// be read again. If that fails and MustFlush is set, the pipeline must not start over.
	Flush     []string
	MustFlush bool
	// Replaced lists the inspected files whose dead letters the caller must mark before it replays or keeps them.
	Replaced []ReplacedInput

	// Provenance is what the data directory must store before the run starts.
	Provenance Provenance
	// Findings lists what the output of a run that continues will be wrong about.
	Findings []Finding
	// Pending is the work that is left to the end of the input.
	Pending PendingUpdate
	// RedoSinceNS is the time since which files count as redone by --redo-file.
	RedoSinceNS int64
	// DroppedInputs and KeptInputs list the deleted files that have outputs of their own, which the run must remove or leave.
	DroppedInputs, KeptInputs []string
	// RetriedInputs lists the files that the run redoes because their last result was not published. SkipsRetry is set if that
	// would do harm, so that their outputs stay outdated.
	RetriedInputs []string
	SkipsRetry    bool

	isIdle            bool // an update has nothing to do, except perhaps to retry inputs
	redoesMissing     bool // an update must process the files that lack an output
	suggestsStartOver bool // Rejection, or a note of a preview, names --from-start as a remedy
}

// ReplacedInput has the files that a tap will read again, and the roles on their way to an upsert table.
type ReplacedInput struct {
	Files []string `json:"files"`
	Roles []string `json:"roles"`
}

func reject(rejection *Reason) Verdict { return Verdict{Outcome: Reject, Rejection: rejection} }

// rejectWithStartOver is reject for a rejection that names --from-start as a remedy.
func rejectWithStartOver(rejection *Reason) Verdict {
	return Verdict{Outcome: Reject, Rejection: rejection, suggestsStartOver: true}
}

// Decide returns the verdict on a run. Where a rejection or a preview suggests --from-start, it adds what the verdict on
// that would be. It performs no I/O.
func Decide(f Facts) Verdict {
	v := f.decideOutcome()
	v.Request = f.Request
	if f.Local != nil && f.Local.IsResetting {
		v.Request = f.Local.Flags
	}
	if f.Local != nil && v.Outcome != Reject {
		v = f.withActions(v)
	}
	if v.Outcome == Reject && v.suggestsStartOver {
		v.Rejection = concatenated.with(v.Rejection, f.AdviceOnFlags())
	}
	return v
}

// NeedsDetails reports whether the verdict depends on the facts that take time to collect. Those are Inspections, and the fields
// of LocalFacts that are marked so.
func (f Facts) NeedsDetails() bool {
	v := f.decideOutcome()
	rereadsFiles := slices.ContainsFunc(slices.Collect(maps.Values(f.Inspections)), func(i connector.Inspection) bool { return len(i.Reread) > 0 })
	return v.Outcome != Continue || v.suggestsStartOver || rereadsFiles || f.Results.hasOtherSelections() || f.mustFindDeleted()
}

// Outcome returns the Outcome that Decide would give with the facts collected so far. A caller chooses further facts by it.
func (f Facts) Outcome() Outcome { return f.decideOutcome().Outcome }

func (f Facts) decideOutcome() Verdict {
	if f.Responses == nil {
		f.Responses = f.responsesFromEdits()
	}
	if rejection := cmp.Or(f.checkPublishedInput(), f.Responses.checkReads(), f.checkEditedPatterns(), f.checkEarlierOutput()); rejection != nil {
		return reject(rejection)
	}
	switch {
	case f.FromStart:
		return f.decideStartOver()
	case f.Local != nil && f.Results == nil: // There is no data directory.
		return Verdict{}
	case f.Update:
		return f.withAssumedProvenance().withoutPastDefects().decideKeepingResults()
	}
	f, _ = f.acceptEdits(f.KeepResults)
	return f.decideResume()
}

// compare applies Compare, unless no fingerprint is stored.
func (f Facts) compare() CompareResult {
	if f.Old.Roles == nil {
		return CompareResult{PlanFingerprint: f.New}
	}
	return Compare(f.withoutTriedCursors(), f.Progress, f.New)
}

func (f Facts) decideResume() Verdict {
	edits := f.compare().checkFraming(f.Old, func(role string) string { return cmp.Or(f.Framings[role], f.New.Roles[role].Records) })
	if rejection := cmp.Or(edits.Rejection, f.Directory.check(edits.BeginFiles), f.checkRecount()); rejection != nil {
		return rejectWithStartOver(andAlso.join(rejection, f.StartOverCaveats()))
	}
	rejection, warnings := f.checkReplacedFiles()
	if rejection != nil {
		return rejectWithStartOver(rejection)
	}
	rejection = cmp.Or(f.checkChangedCalls(), f.checkResentTotals(), f.checkRestartedTaps(), f.checkPerInputRereads())
	if rejection != nil {
		return reject(rejection)
	}
	if rejection := f.checkScheduledEdit(); rejection != nil {
		return rejectWithStartOver(andAlso.join(rejection, f.StartOverCaveats()))
	}
	v := Verdict{PlanFingerprint: edits.PlanFingerprint, Replaced: f.replacedBeforeUpsert(), Findings: f.findings()}
	v.Notes = slices.Concat(edits.Notes, f.Directory.notes(), warnings)
	if v.suggestsStartOver = f.IsPreview && len(edits.Notes)+len(warnings) > 0; v.suggestsStartOver {
		effects := f.startOverEffects(shownCopy)
		v.Notes = append(v.Notes, sentences(fromStartFlag, slices.Concat(effects.losses, effects.rejections))...)
	}
	v.Notes = slices.Concat(v.Notes, f.Responses.Notes(), f.notesOnReads(v.Findings))
	v.Provenance = f.Results.provenanceAfter(v.Findings)
	return v
}

// orStartOver adds the last remedy to a rejection, which may be nil.
func orStartOver(rejection *Reason) *Reason {
	if rejection == nil {
		return nil
	}
	return orFromStart.with(rejection)
}

func (f Facts) diff() *planDiff { return newPlanDiff(f.Old, f.Progress, f.New) }

// ProgressOwners returns the stored roles whose input a tap now reads: the tap itself, and the taps that it has replaced.
func (f Facts) ProgressOwners(tap string) []string {
	owners := []string{tap}
	for _, name := range slices.Sorted(maps.Keys(f.Old.Roles)) {
		if f.New.Roles[name].Kind != plan.KindTap && inputsMayOverlap(f.Old.Roles[name].Inputs, f.New.Roles[tap].Inputs) {
			owners = append(owners, name)
		}
	}
	return owners
}
