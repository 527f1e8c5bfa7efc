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
// the text files that its sinks wrote, but not rows in a table or messages in a topic. There is one message for each
// such sink.
func (p *Plan) IrreversibleOutputs() (messages []string) {
	const twice = "so it gets the same lines again"
	for _, name := range p.Roles() {
		var output string
		switch r := p.role(name); {
		// These sinks leave nothing to report. Results marks a sink that returns records to the submitters of jobs.
		case r.kind != KindSink, r.sinkTraits.File != "", r.sinkTraits.Stdout, r.sinkTraits.Results, r.Sink.Discard:
			continue
		case r.sinkTraits.Upserts:
			output = fmt.Sprintf("the rows in %s: this run replaces those with the same key, and no others", kinds.DescribeDestination(r.Sink))
		case r.sinkTraits.Stores == connector.StoresRows:
			output = fmt.Sprintf("the rows in %s, %s", kinds.DescribeDestination(r.Sink), twice)
		case r.sinkTraits.Topic != "":
			output = fmt.Sprintf("the records in topic %s, %s", r.sinkTraits.Topic, twice)
		// RecordName is set if each record becomes a file or an object. Objects is an address in an object store.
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
		// Submitted jobs are never delivered again. Neither is the input of a tap that starts at its current end (SkipsOld), or
		// of an unbounded tap that stores no position to resume from.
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

// MultiFileSnapshotSinks returns the sinks whose output is a snapshot that consists of several files or objects. A
// snapshot is the result of reading the entire input exactly once. When a run starts without stored positions, any files
// that an earlier run left in such an output are therefore stale.
func (p *Plan) MultiFileSnapshotSinks() []string {
	return slices.DeleteFunc(p.Roles(), func(name string) bool {
		r := p.role(name)
		filePerRecord := r.sinkTraits.Directory != "" || r.sinkTraits.Objects != "" && !r.sinkTraits.Rotates
		// The displayed destination (Shown) differs from File if that is a template for several file names.
		writesSeveralFiles := filePerRecord || r.sinkTraits.Objects != "" ||
			r.sinkTraits.File != "" && (r.sinkTraits.Shown != r.sinkTraits.File || strings.Contains(r.sinkTraits.File, "{node}"))
		taps := p.upstreamTaps(name)
		// Restarts is true if some tap delivers all its input again. Without one, each run may bring different lines, as with
		// stdin, so the files of several runs belong together.
		accumulatesRuns := (r.sinkTraits.Rotates || filePerRecord) && !taps.Restarts
		// Continues is true if some tap may resume from a position that it committed outside weir, such as a Kafka offset.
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
