// Package rerun decides whether a second run of a pipeline is safe.
//
// Positions, state and output outlive a run, but they are right only for the pipeline file and the input that made
// them, and a user may change both. weir plan, run, up and apply therefore all take the same steps:
//
//  1. FingerprintOf reduces a plan.Plan to what its progress depends on. The caller stores that with the progress.
//  2. Before the next run, the caller collects Facts: the stored and the new fingerprint, how far each role got, and
//     what has happened to the input, the tables and the stored responses.
//  3. Decide returns a Verdict: continue, start over or reject. Compare has its rules for edits of the file, and the
//     files named decide_* have those for the other facts. In an update, Decide itself chooses whether to start over.
//  4. The caller acts on the verdict, and stores Verdict.PlanFingerprint for the next decision.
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
	"strings"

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
	// IsPlain is set together with Update if the update is the default, and no flag has asked for it. See WithDefault.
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

// AdviceOnFlags returns what must follow a message that suggests --from-start, so that the suggestion works with the rest of
// the command. The result may be "".
func (r Request) AdviceOnFlags() string {
	if r.FromStart || len(r.FlagsToDrop) == 0 {
		return ""
	}
	return " (give --from-start instead of " + strings.Join(r.FlagsToDrop, " and ") + ")"
}

// Facts is everything that a Verdict depends on.
type Facts struct {
	Request
	// Old is the stored fingerprint, under which Progress was made. It is zero if none was stored.
	Old, New Fingerprint
	Progress Progress
	// Framings has the framing of each role that must continue with another one than New has.
	Framings map[string]string
	// Directory is nil unless the progress is in the data directory of weir run or weir up.
	Directory *DirectoryFacts
	// Inspections describes the input of each tap of New, and the table of each sink. Collecting them takes time, so a
	// caller may first decide without them; see Verdict.MentionsStartOver.
	Inspections map[string]connector.Inspection
	// Published describes the input of each tap as the runs before an unfinished update have read it. Their output is still the
	// published one. Published is nil if there is no such update.
	Published map[string]connector.Inspection
	// Responses describes the response cache of a data directory.
	Responses StoredResponses
	// Results is nil unless the run has a data directory.
	Results *ResultFacts
}

// An Action is what a Verdict tells its caller to do.
type Action int

const (
	Continue Action = iota
	StartOver
	Reject
)

// A Verdict is the result of Decide.
type Verdict struct {
	Action Action
	// Refusal is the message of Reject: the cause, what would go wrong, and the remedy.
	Refusal string
	// Notes lists the consequences, which the user must see before the run starts. A surprising one starts with "warning: ".
	Notes []string
	// Warnings has those that even a quiet run must show. Only an update has any.
	Warnings []string
	// PlanFingerprint is the fingerprint to store. The next edit is compared with it.
	PlanFingerprint Fingerprint
	// DuplicateRisk explains why a run that continues has stored lines twice if its input ends, or is "".
	DuplicateRisk string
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

	// LacksInput is set if StartOver cannot make all earlier results again, because they are from a deleted file or a stream.
	LacksInput bool

	// The next two fields are set only with Facts.Results.
	//
	// Provenance is what the data directory must store before the run starts.
	Provenance Provenance
	// Findings lists what the output of a run that continues will be wrong about.
	Findings []Finding

	// The next fields are set only with Update.
	//
	// Summary tells the user what was decided, and why.
	Summary string
	// IsIdle is set if there is nothing to do. The run may still retry the inputs of withheld outputs.
	IsIdle bool
	// RedoesMissing is set if Continue must process the files that lack an output.
	RedoesMissing bool
	// UpsertTables lists the sinks with upsert whose tables have rows, which StartOver may not replace.
	UpsertTables []string
	// DroppedInputs and KeptInputs list the deleted files that have outputs of their own, which the run must remove or leave.
	DroppedInputs, KeptInputs []string

	// suggestsStartOver is set if Refusal, or a note of a preview, names --from-start as a remedy.
	suggestsStartOver bool
}

// ReplacedInput has the files that a tap will read again, and the roles on their way to an upsert table.
type ReplacedInput struct {
	Files []string `json:"files"`
	Roles []string `json:"roles"`
}

// MentionsStartOver reports whether the verdict starts over or suggests that. Only then does it depend on missing input.
func (v Verdict) MentionsStartOver() bool {
	return v.Action != Continue || v.suggestsStartOver
}

// Decide returns the verdict on a run. Where a rejection or a preview suggests --from-start, it adds what the verdict on
// that would be. It performs no I/O.
func Decide(f Facts) Verdict {
	if f.Responses == nil {
		f.Responses = f.responsesFromEdits()
	}
	if rejection := cmp.Or(f.Responses.checkReads(), f.checkEditedPatterns()); rejection != "" {
		return Verdict{Action: Reject, Refusal: rejection}
	}
	var v Verdict
	switch {
	case f.FromStart:
		v = f.decideStartOver()
	case f.Update:
		v = f.withAssumedProvenance().withoutPastDefects().decideKeepingResults()
	default:
		f, _ = f.acceptEdits(f.KeepResults)
		v = f.decideResume()
	}
	if v.Action == Reject && v.suggestsStartOver {
		v.Refusal += f.AdviceOnFlags()
	}
	return v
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
	v := Verdict{Refusal: edits.Refusal, Notes: edits.Notes, PlanFingerprint: edits.PlanFingerprint, Replaced: f.replacedBeforeUpsert()}
	if f.Directory != nil {
		_, harms := f.harmByTap()
		f.Directory.applyRules(&v, edits.BeginFiles, harms)
	}
	if v.Refusal = cmp.Or(v.Refusal, f.checkRecount()); v.Refusal != "" {
		return Verdict{Action: Reject, Refusal: withCaveats(v.Refusal, f.StartOverCaveats()), suggestsStartOver: true}
	}
	rejection, warnings := f.checkReplacedFiles()
	if rejection != "" {
		return Verdict{Action: Reject, Refusal: rejection, suggestsStartOver: true}
	}
	rejection = cmp.Or(f.checkChangedCalls(), f.checkResentTotals(), f.checkRestartedTaps(), f.checkPerInputRereads())
	if rejection != "" {
		return Verdict{Action: Reject, Refusal: rejection}
	}
	v.Notes, v.suggestsStartOver = append(v.Notes, warnings...), f.IsPreview && len(edits.Notes)+len(warnings) > 0
	if v.suggestsStartOver {
		v.Notes = append(v.Notes, f.StartOverCaveats()...)
	}
	v.Notes = append(v.Notes, f.Responses.Notes()...)
	v.Findings = f.findings()
	v.Notes = append(v.Notes, f.notesOnReads(v.Findings)...)
	v.Provenance = f.Results.provenanceAfter(v.Findings)
	return v
}

// orStartOver adds the last remedy to the message of a rejection. It returns "" for "".
func orStartOver(rejection string) string {
	if rejection == "" {
		return ""
	}
	return rejection + ", or start over with --from-start"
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
