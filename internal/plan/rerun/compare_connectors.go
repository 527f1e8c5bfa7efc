package rerun

// This file has the rules of Compare for taps and sinks. They reject an edit of the pipeline file after which input
// would be processed twice, or existing output would be damaged.

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/plan"
	"weir/internal/step/window"
	"weir/topology"
)

// maxHistoryEntries limits both the removed taps and the abandoned files that a Fingerprint records. The oldest entries
// are dropped first.
const maxHistoryEntries = 32

// CheckLocalFile returns an error if a tap or a sink cannot continue with the settings in this node's file. The
// pipeline in the Raft log (logged) has only a fingerprint of those settings, so a node may be started with an edit
// that nobody has applied to the cluster.
func CheckLocalFile(p *plan.Plan, logged topology.Pipeline, name string) error {
	oldPlan, hasFingerprint := ParseFingerprint(logged.PlanFingerprint)
	// KeyValues is nil if the file was built in Go, and so has no keys to compare.
	if kind := p.Kind(name); !hasFingerprint || kind != oldPlan.Roles[name].Kind || kind != plan.KindTap && kind != plan.KindSink || p.File().KeyValues(name) == nil {
		return nil
	}
	localRole, newPlan := storedRole(p, p.File().Pipeline.Index(), name), oldPlan
	localRole.From = oldPlan.Roles[name].From
	newPlan.Roles = maps.Clone(oldPlan.Roles)
	newPlan.Roles[name] = localRole
	// Treat this node's settings as an edit of that one role. Progress.Used lists the roles that have made progress, which
	// is assumed of all.
	d := newPlanDiff(oldPlan, Progress{Used: slices.Collect(maps.Keys(oldPlan.Roles))}, newPlan)
	if rejection := cmp.Or(d.checkRereads(name), d.checkOutputDamage(name)); rejection != nil {
		return errors.New(inLocalFile.with(rejection).String())
	}
	return nil
}

// CheckLocalFileAtStart is CheckLocalFile for a node that is starting. It also rejects a tap whose stored position was
// made with blocks of lines, if this node's file needs one record per line.
func CheckLocalFileAtStart(p *plan.Plan, logged topology.Pipeline, name string) error {
	r, t := p.File().Roles[name], p.Traits(name)
	loggedRole, _ := logged.Role(name)
	// AnyRecords would mean that the tap may use either lines or blocks.
	if p.Kind(name) == plan.KindTap && t.Tap.Resumes && r.Records == plan.Lines && !r.AnyRecords && loggedRole.Records == plan.Blocks {
		return errors.New(inLocalFile.with(needsBlocks.with(name)).String())
	}
	return CheckLocalFile(p, logged, name)
}

// checkRereads rejects a tap that would reread input which a role downstream has already counted or stored.
func (d *planDiff) checkRereads(tap string) *Reason {
	edit, remedy := d.positionLosingEdit(tap)
	if edit == nil {
		return nil
	}
	// Visit the roles downstream of the tap. Stop at a dedupe that would filter out all the repeated lines.
	for _, name := range reachable(tap, d.successors, d.isCompleteDedupe) {
		r := d.newPlan.Roles[name]
		// hasCounted means that the role's state already reflects the input, as an aggregate's does. Keeps is the kind of that
		// state. The keys of a dedupe are not harmed by a repeated line.
		hasCounted := d.inBothPlans(name) && d.holdsState(name) && r.Keeps != RetainDedupeKeys
		previousSink := d.previousWriter(name)
		// hasStored means that the role is a sink that would add the lines to an output that already has them.
		hasStored := previousSink != "" && (r.Writes == WriteAppend || r.Writes == WriteOwnedFile && d.inBothPlans(previousSink) && previousSink == name)
		if hasCounted || hasStored || d.mayHaveHadSideEffects(name) {
			return inputReadAgain.with(edit, d.newPlan.declaredName(name), remedy)
		}
	}
	return nil
}

// checkFramingChange rejects switching an unbounded tap between lines and blocks, because a position is valid for only
// one framing. A bounded tap may switch once it has read all its input. Only the Raft log shows whether it has, so such
// taps are not checked here.
func (d *planDiff) checkFramingChange(tap string) *Reason {
	if rejection := d.checkSlicingChange(tap); rejection != nil {
		return rejection
	}
	oldRole, newRole := d.oldPlan.Roles[tap], d.newPlan.Roles[tap]
	// Feed describes the tap's input. Streams and followed files never end, unless "until: end" makes the tap stop at
	// their current end (Suspends).
	unbounded := oldRole.Feed != nil && !oldRole.Feed.Suspends && (oldRole.Feed.Kind == window.KindStream || oldRole.Feed.Kind == window.KindFollowed)
	// Pending lists the roles that may have unfinished input.
	stoppedMidInput := unbounded && len(oldRole.Inputs) > 0 && d.resumes(tap) && slices.Contains(d.progress.Pending, tap)
	if !stoppedMidInput || newRole.Kind != plan.KindTap || oldRole.Records == newRole.Records || newRole.AnyRecords {
		return nil
	}
	return otherFraming.with(tap, newRole.Records, oldRole.Records)
}

// checkSlicingChange rejects an edit that changes the slices of a tap with `records: table` before it has finished. Its
// position counts the bytes of slices, so it would read the current file again.
func (d *planDiff) checkSlicingChange(tap string) *Reason {
	oldRole, newRole := d.oldPlan.Roles[tap], d.newPlan.Roles[tap]
	hasSlices := newRole.Kind == plan.KindTap && (oldRole.Records == plan.Tables || newRole.Records == plan.Tables)
	if !hasSlices || !d.resumes(tap) || !slices.Contains(d.progress.Pending, tap) {
		return nil
	}
	for _, key := range []string{"records", "rows", "tap.rows", "tap.columns", "tap.index"} {
		if oldRole.Keys[key] != newRole.Keys[key] || key == "records" && oldRole.Records != newRole.Records {
			return otherSlices.with(tap, key)
		}
	}
	return nil
}

// positionLosingEdit describes the edit that would make a tap read input that was read before, and the remedy. edit is
// nil if there is no such edit.
func (d *planDiff) positionLosingEdit(tap string) (edit, remedy *Reason) {
	newRole := d.newPlan.Roles[tap]
	// Editing some keys makes a tap start over (ResetsPosition). That is harmless if the edit also points the tap at
	// another input (ChangesLocation).
	if key := d.changedKey(tap, configkey.ResetsPosition); key != "" && d.resumes(tap) && d.changedKey(tap, configkey.ChangesLocation) == "" {
		return hasOtherKey.with(tap, key), undoOrRenameTap.with()
	}
	var ownOldInputs []string
	if d.inBothPlans(tap) {
		ownOldInputs = d.oldPlan.Roles[tap].Inputs
	}
	// newlyReads reports whether the tap would read some of these inputs, although it read none of them before.
	newlyReads := func(alreadyRead []string) bool {
		return inputsMayOverlap(alreadyRead, newRole.Inputs) && !inputsMayOverlap(alreadyRead, ownOldInputs)
	}
	for _, other := range slices.Sorted(maps.Keys(d.oldPlan.Roles)) {
		alreadyRead := d.oldPlan.Roles[other].Inputs
		switch {
		// Skip a tap that has read nothing, or none of what is new to this tap. Also skip one that continues to read that
		// input: the two taps then both read it on purpose.
		case !d.hasProgress(other) || !newlyReads(alreadyRead) || d.inBothPlans(other) && inputsMayOverlap(newRole.Inputs, d.newPlan.Roles[other].Inputs):
		case d.oldPlan.Pipeline != d.newPlan.Pipeline:
			return pipelineRenamed.with(d.oldPlan.Pipeline, d.newPlan.Pipeline), restoreName.with()
		default:
			return tapReplaced.with(tap, other), leaveInputTo.with(other)
		}
	}
	// Retired lists the taps that earlier edits removed. Check those too.
	for _, retired := range d.oldPlan.Retired {
		if newlyReads(retired.Inputs) {
			return tapLostPosition.with(retired.Role), keepFromInput.with(tap)
		}
	}
	return nil, nil
}

// isCompleteDedupe reports whether a role is a dedupe that resumes with the keys of all lines that its taps have read,
// and so drops every line that is read again. Forgets is set if a dedupe's keys expire, or if it has missed earlier lines.
func (d *planDiff) isCompleteDedupe(name string) bool {
	return d.resumes(name) && d.newPlan.Roles[name].Keeps == RetainDedupeKeys && !d.newPlan.Roles[name].Forgets && !d.oldPlan.Roles[name].Forgets
}

// inputsMayOverlap reports whether two lists of inputs may have one in common. For a glob pattern it compares only the
// literal text before the first wildcard and after the last one, so it may report false positives.
func inputsMayOverlap(a, b []string) bool {
	literalEnds := func(input string) (prefix, suffix string, isPattern bool) {
		first := strings.IndexAny(input, "*?[{")
		if first < 0 {
			return input, input, false
		}
		return input[:first], input[strings.LastIndexAny(input, "*?[]{}")+1:], true
	}
	for _, x := range a {
		xPrefix, xSuffix, xPattern := literalEnds(x)
		for _, y := range b {
			yPrefix, ySuffix, yPattern := literalEnds(y)
			prefixMatches := xPattern && strings.HasPrefix(yPrefix, xPrefix) || yPattern && strings.HasPrefix(xPrefix, yPrefix)
			suffixMatches := xPattern && strings.HasSuffix(ySuffix, xSuffix) || yPattern && strings.HasSuffix(xSuffix, ySuffix)
			if x == y || prefixMatches && suffixMatches {
				return true
			}
		}
	}
	return false
}

// removedTaps returns the taps that this edit or an earlier one has removed, and whose positions are therefore lost,
// oldest first.
func (d *planDiff) removedTaps() []RetiredTap {
	if d.oldPlan.Pipeline != d.newPlan.Pipeline {
		return nil
	}
	taps := slices.Clone(d.oldPlan.Retired)
	for _, name := range slices.Sorted(maps.Keys(d.oldPlan.Roles)) {
		if inputs := d.oldPlan.Roles[name].Inputs; len(inputs) > 0 && d.hasProgress(name) && !d.inBothPlans(name) {
			taps = append(taps, RetiredTap{name, inputs})
		}
	}
	return taps[max(len(taps)-maxHistoryEntries, 0):]
}

// abandonedFiles returns each file that a sink created, and that this sink no longer writes after this edit or an earlier
// one, oldest first.
func (d *planDiff) abandonedFiles() []AbandonedFile {
	files := slices.Clone(d.oldPlan.LeftFiles) // the files that earlier edits abandoned
	for _, name := range slices.Sorted(maps.Keys(d.oldPlan.Roles)) {
		oldRole := d.oldPlan.Roles[name]
		if abandoned := (AbandonedFile{name, oldRole.Output}); oldRole.Writes == WriteOwnedFile && d.hasProgress(name) && !slices.Contains(files, abandoned) {
			files = append(files, abandoned)
		}
	}
	files = slices.DeleteFunc(files, func(f AbandonedFile) bool {
		return d.oldPlan.Pipeline != d.newPlan.Pipeline || d.newPlan.Roles[f.Role].Output == f.Output
	})
	return files[max(len(files)-maxHistoryEntries, 0):]
}

// replacesFile reports whether a sink would replace its file, if that exists, with the results of only the new input.
func (d *planDiff) replacesFile(name string) bool {
	newRole := d.newPlan.Roles[name]
	ownsFile := d.inBothPlans(name) && d.oldPlan.Roles[name].Output == newRole.Output ||
		slices.Contains(d.oldPlan.LeftFiles, AbandonedFile{name, newRole.Output})
	// resumingTap names an upstream tap that continues from its position, and so delivers only new input.
	return newRole.Writes == WriteOwnedFile && !ownsFile && d.resumingTap(name) != ""
}

// previousWriter returns the role of the old plan that wrote to the destination of a sink of the new plan, or "" if
// none did.
func (d *planDiff) previousWriter(name string) string {
	output := d.newPlan.Roles[name].Output
	wrote := func(role string) bool {
		return output != "" && d.hasProgress(role) && d.oldPlan.Roles[role].Output == output
	}
	if wrote(name) {
		return name
	}
	for _, other := range slices.Sorted(maps.Keys(d.oldPlan.Roles)) {
		if wrote(other) {
			return other
		}
	}
	return ""
}

// checkOutputDamage rejects a sink that would replace the output of earlier input, or append to it in another format.
func (d *planDiff) checkOutputDamage(name string) *Reason {
	newRole, previousSink := d.newPlan.Roles[name], d.previousWriter(name)
	if previousSink == name && d.inBothPlans(name) {
		key := d.changedKey(name, configkey.ChangesFormat)
		// It is allowed to add the key "columns" to a sink that has inferred its columns so far. That is how the user fixes
		// rows whose fields do not match the inferred columns.
		// With `types: input`, the key only overrides single columns, so it may be edited for the same purpose.
		oldKeys := d.oldPlan.Roles[name].Keys
		wasInferred := key == "sink.columns" && (oldKeys[key] == "" || oldKeys["sink.types"] != "" && newRole.Keys["sink.types"] != "")
		if key != "" && !wasInferred {
			return otherOutputFormat.with(name, key)
		}
	}
	for _, abandoned := range d.oldPlan.LeftFiles {
		if previousSink == "" && abandoned.Output == newRole.Output {
			previousSink = abandoned.Role
		}
	}
	if tap := d.resumingTap(name); previousSink != "" && previousSink != name && tap != "" && newRole.Writes == WriteOwnedFile {
		return sinkReplaced.with(name, previousSink, tap)
	}
	return nil
}
