package plan

import (
	"fmt"
	"slices"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
)

// IrreversibleOutputs describes the output that --from-start cannot undo. That flag discards a pipeline's progress and
// its files of lines, but not rows in a table or messages in a topic. There is one message for each such sink.
func (p *Plan) IrreversibleOutputs() (messages []string) {
	const twice = "so it gets the same lines again"
	for _, name := range p.Roles() {
		var output string
		switch r := p.role(name); {
		case r.kind != KindSink, r.sinkTraits.File != "", r.sinkTraits.Stdout, r.sinkTraits.Results, r.Sink.Discard:
			continue
		case r.sinkTraits.Upserts:
			output = fmt.Sprintf("the rows in %s: this run replaces those with the same key, and no others", kinds.DescribeDestination(r.Sink))
		case r.sinkTraits.Stores == connector.StoresRows:
			output = fmt.Sprintf("the rows in %s, %s", kinds.DescribeDestination(r.Sink), twice)
		case r.sinkTraits.Topic != "":
			output = fmt.Sprintf("the records in topic %s, %s", r.sinkTraits.Topic, twice)
		case r.sinkTraits.RecordName != "" && r.sinkTraits.Objects != "":
			output = fmt.Sprintf("the objects at %s: this run replaces those with the same key, and no others", r.sinkTraits.Objects)
		case r.sinkTraits.RecordName != "":
			// Shown is the destination as displayed to users.
			output = fmt.Sprintf("the files in %s: this run replaces those with the same name, and no others", r.sinkTraits.Shown)
		case r.sinkTraits.Objects != "":
			output = fmt.Sprintf("the objects at %s, %s", r.sinkTraits.Objects, twice)
		default:
			output = fmt.Sprintf("what it has sent to %s, %s", kinds.DescribeDestination(r.Sink), twice)
		}
		messages = append(messages, "role "+name+" cannot take back "+output)
	}
	return messages
}

// hasUnrepeatableInput reports whether a role receives lines that no tap will deliver again. Stdin and programs are
// assumed to deliver their entire input again, unless the role is a sink that accumulates the lines of many runs.
func (p *Plan) hasUnrepeatableInput(sink string) bool {
	s := p.role(sink)
	accumulatesRuns := s.kind == KindSink && (s.Sink.Append || s.sinkTraits.Rotates)
	for name := range p.Upstream(sink) {
		// Jobs are not repeated, nor is the input of a tap that starts at its current end (SkipsOld).
		if r := p.role(name); r.kind == KindTap && (r.tapTraits.Jobs != nil || r.tapTraits.SkipsOld ||
			!r.tapTraits.Resumes && (r.tapTraits.Endless || accumulatesRuns)) {
			return true
		}
	}
	return false
}

// RetainsDeadLetters reports whether --from-start retains the dead letters, because some may be the only copy of a
// line.
func (p *Plan) RetainsDeadLetters() bool { return slices.ContainsFunc(p.names, p.hasUnrepeatableInput) }

// DeadLetterNotice returns the message that reports what --from-start did with the count dead letters of earlier runs.
func (p *Plan) DeadLetterNotice(count int) string {
	if p.RetainsDeadLetters() {
		return "the dead letters of earlier runs stay, since a tap cannot give its lines again: drop those whose lines do come again"
	}
	return fmt.Sprintf("the dead letters of earlier runs are dropped, %d in all, since their lines are read again", count)
}

// MultiFileSnapshotSinks returns the sinks that write several files or objects which, in a run without stored
// positions, are meant to hold the result of exactly one pass over the entire input. Files left by an earlier run would
// be stale.
func (p *Plan) MultiFileSnapshotSinks() []string {
	return slices.DeleteFunc(p.Roles(), func(name string) bool {
		r := p.role(name)
		filePerRecord := r.sinkTraits.Directory != "" || r.sinkTraits.Objects != "" && !r.sinkTraits.Rotates
		// The displayed destination (Shown) differs from File if that is a template for several file names.
		writesSeveralFiles := filePerRecord || r.sinkTraits.Objects != "" ||
			r.sinkTraits.File != "" && (r.sinkTraits.Shown != r.sinkTraits.File || strings.Contains(r.sinkTraits.File, "{node}"))
		taps := p.upstreamTaps(name)
		// No tap rereads its input, so each run may deliver different lines, as with stdin.
		accumulatesRuns := (r.sinkTraits.Rotates || filePerRecord) && !taps.Restarts
		return !writesSeveralFiles || r.Sink.Append || taps.Continues || accumulatesRuns
	})
}

// ReadsFile reports whether any tap reads the local file at path, either by name or through a glob.
func (p *Plan) ReadsFile(path string) bool {
	return slices.ContainsFunc(p.names, func(name string) bool {
		t := p.role(name).tapTraits
		return t.File == path || slices.ContainsFunc(pipefile.ExpandBraces(t.Globs), func(pattern string) bool { return glob.Match(pattern, path) })
	})
}
