package docmerge

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"

	"weir/internal/base/jsonl"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// combiner has the methods that combine the parts of a record.
type combiner workerconfig.MergeConfig

// forkInfo describes the block that the fork sent. The emitter that the data path passes to a handler implements it.
type forkInfo interface {
	// ForkLines returns how many lines the fork sent, and how many of them were not blank. Both are 0 if unknown.
	ForkLines() (lines, nonBlank int)
	// Branch returns the index of the branch through which a part arrived.
	Branch(part int) int
}

func (cfg combiner) mergesJSON() bool { return cfg.Object || cfg.Array }

// hasNoResult reports whether the parts of a JSON merge are a blank line that the branches have passed through.
func hasNoResult(cfg combiner, parts []stream.Record) bool {
	return cfg.mergesJSON() && allBlank(parts)
}

func allBlank(parts []stream.Record) bool {
	return !slices.ContainsFunc(parts, func(p stream.Record) bool { return !jsonl.IsBlank(p.Body) })
}

// combineParts merges the parts. The output has the headers of all parts, and the key of the first part that has one.
// annotation, if not nil, describes the changed fields for an enclosing merge. annotator may be nil.
func combineParts(cfg combiner, parts []stream.Record, annotator stream.Annotator) (out stream.Out, annotation []byte, err error) {
	combine := cfg.joinTexts
	switch {
	case cfg.Object:
		combine = func(lines []stream.Record) ([]byte, error) { // single lines of a block have no annotations
			body, _, err := cfg.mergeObjects(lines, nil)
			return body, err
		}
	case cfg.Array:
		combine = joinAsArray
	}
	switch {
	case cfg.Lines:
		fork, _ := annotator.(forkInfo)
		out.Body, err = cfg.mergeByLine(parts, fork, combine)
	case cfg.Object:
		out.Body, annotation, err = cfg.mergeObjects(parts, annotator)
	default:
		out.Body, err = combine(parts)
	}
	for _, p := range parts {
		if out.Key == nil {
			out.Key = p.Key
		}
		if out.Header == nil {
			out.Header = maps.Clone(p.Header)
		} else {
			maps.Copy(out.Header, p.Header)
		}
	}
	return out, annotation, err
}

func (cfg combiner) joinTexts(parts []stream.Record) ([]byte, error) {
	bodies := make([][]byte, len(parts))
	for i, p := range parts {
		bodies[i] = p.Body
	}
	return bytes.Join(bodies, []byte(cfg.Sep)), nil
}

func joinAsArray(parts []stream.Record) ([]byte, error) {
	var all [][]byte
	for i := range parts {
		texts, _ := jsonl.Values(parts[i].Body)
		if len(texts) == 0 {
			return nil, notJSONError(&parts[i], "value")
		}
		all = append(all, texts...)
	}
	return jsonl.ToSingleLine(slices.Concat([]byte("["), bytes.Join(all, []byte(",")), []byte("]"))), nil
}

// mergeObjects combines the changes that the branches made to a JSON object. annotator supplies the parts' annotations,
// which record those changes, and may be nil. The returned annotation is for an enclosing merge.
func (cfg combiner) mergeObjects(parts []stream.Record, annotator stream.Annotator) (body, annotation []byte, err error) {
	om, err := newObjectMerge(parts, annotator)
	if err != nil {
		return nil, nil, err
	}
	maxAnnotationBytes, feedsMerge := annotationCapacity(annotator)
	// The output needs no annotation if no enclosing merge would read it, or if none of the parts has one.
	if !feedsMerge || !om.annotated {
		merged, err := om.merge(nil, cfg.Conflict) // nil: no members have to come first
		return merged.Encode(), nil, err
	}
	// mergeNested also returns the changes of all branches together, which become the output's annotation.
	merged, changes, err := om.mergeNested(cfg.Conflict)
	body = merged.Encode()
	changes.newBodyHash = hashBody(body) // lets the enclosing merge check that this annotation describes the body it receives
	return body, changes.encodeAnnotation(maxAnnotationBytes), err
}

// annotationCapacity returns how many bytes the annotation of an output may have, and whether there is a merge downstream
// that would receive it. annotator may be nil.
func annotationCapacity(annotator stream.Annotator) (bytes int, feedsMerge bool) {
	if annotator == nil {
		return 0, false
	}
	return annotator.NoteRoom()
}

// branchLines holds the lines that one branch produced for a block.
type branchLines struct {
	role  string
	lines [][]byte
}

// splitByBranch splits the parts into lines and groups them by branch. A branch whose output for a block exceeded the
// record limit delivers several parts, which are joined again. forkLines is the number of lines that the fork sent.
func splitByBranch(parts []stream.Record, fork forkInfo, forkLines int) (branches []branchLines) {
	for i, p := range parts {
		continues := i > 0 && len(branches[len(branches)-1].lines) < forkLines && p.From == parts[i-1].From && fork.Branch(i) == fork.Branch(i-1)
		if !continues {
			branches = append(branches, branchLines{role: p.From})
		}
		last := &branches[len(branches)-1]
		last.lines = append(last.lines, bytes.Split(p.Body, newline)...)
	}
	return branches
}

// alignBranches returns the lines of each branch, such that equal indexes correspond to the same line of the fork's
// block. It fails if the line counts do not match. fork may be nil.
func (cfg combiner) alignBranches(parts []stream.Record, fork forkInfo) ([]branchLines, error) {
	const remedy = "must emit one line per input line, or set records: line at the tap"
	var forkLines, nonBlank int
	if fork != nil {
		forkLines, nonBlank = fork.ForkLines()
	}
	branches := splitByBranch(parts, fork, forkLines)
	firstMismatch := func(lines int) int {
		return slices.IndexFunc(branches, func(c branchLines) bool { return len(c.lines) != lines })
	}
	if len(branches) == 1 || firstMismatch(cmp.Or(forkLines, len(branches[0].lines))) < 0 {
		return branches, nil
	}
	if cfg.mergesJSON() && (forkLines == 0 || nonBlank < forkLines) { // some branches skip blank lines, while others pass them through
		for i := range branches {
			branches[i].lines = slices.DeleteFunc(branches[i].lines, jsonl.IsBlank)
		}
	}
	i := firstMismatch(cmp.Or(nonBlank, len(branches[0].lines)))
	switch {
	case i < 0:
		return branches, nil
	case nonBlank > 0:
		return nil, fmt.Errorf("role %s gave %d lines for a block of %d: it %s", branches[i].role, len(branches[i].lines), nonBlank, remedy)
	}
	return nil, fmt.Errorf("role %s gave %d lines of a block and role %s %d: they %s",
		branches[0].role, len(branches[0].lines), branches[i].role, len(branches[i].lines), remedy)
}

// mergeByLine merges the first lines of all branches, then the second lines, and so on.
func (cfg combiner) mergeByLine(parts []stream.Record, fork forkInfo, combine func([]stream.Record) ([]byte, error)) ([]byte, error) {
	branches, err := cfg.alignBranches(parts, fork)
	if err != nil {
		return nil, err
	}
	var out []byte
	lineParts := make([]stream.Record, len(branches))
	for n := range branches[0].lines {
		for i, branch := range branches {
			lineParts[i] = stream.Record{From: branch.role, Out: stream.Out{Body: branch.lines[n]}}
		}
		if cfg.mergesJSON() && allBlank(lineParts) {
			continue
		}
		body, err := combine(lineParts)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", n+1, err)
		}
		out = append(append(out, body...), '\n')
	}
	return bytes.TrimSuffix(out, newline), nil
}
