package plan

import (
	"fmt"
	"slices"
	"strings"

	"weir/internal/connector"
	"weir/internal/connector/kinds"
)

// IrreversibleOutputs describes the output that --from-start cannot undo. That flag discards a pipeline's progress and
// the text files that its sinks wrote, but not rows in a table or messages in a topic. There is one message for each
// such sink.
func (p *Plan) IrreversibleOutputs() (messages []string) {
	const duplicateWarning = "so it gets the same lines again"
	for _, name := range p.Roles() {
		var output string
		switch r := p.role(name); {
		// Skip the roles that have nothing to undo, or whose output --from-start removes: a local text file. A sink with the
		// trait Results only returns records to the submitters of jobs.
		case r.kind != KindSink, r.sinkTraits.File != "", r.sinkTraits.Stdout, r.sinkTraits.Results, r.Sink.Discard:
			continue
		case r.sinkTraits.Upserts:
			output = fmt.Sprintf("the rows in %s: this run replaces those with the same key, and no others", kinds.DescribeDestination(r.Sink))
		case r.sinkTraits.Stores == connector.StoresRows:
			continue // Decide has found the table empty, or the user has allowed duplicates.
		case r.sinkTraits.Topic != "":
			output = fmt.Sprintf("the records in topic %s, %s", r.sinkTraits.Topic, duplicateWarning)
		// RecordName is a name template, which is set if each record becomes a file or an object. Objects is set if the sink
		// writes to an object store, and is the address there.
		case r.sinkTraits.RecordName != "" && r.sinkTraits.Objects != "":
			output = fmt.Sprintf("the objects at %s: this run replaces those with the same key, and no others", r.sinkTraits.Objects)
		case r.sinkTraits.RecordName != "":
			// Shown is the destination as displayed to users.
			output = fmt.Sprintf("the files in %s: this run replaces those with the same name, and no others", r.sinkTraits.Shown)
		case r.sinkTraits.Objects != "":
			output = fmt.Sprintf("the objects at %s, %s", r.sinkTraits.Objects, duplicateWarning)
		default:
			output = fmt.Sprintf("what it has sent to %s, %s", kinds.DescribeDestination(r.Sink), duplicateWarning)
		}
		messages = append(messages, "role "+name+" cannot undo "+output)
	}
	return messages
}

// hasUnrepeatableInput reports whether a role receives lines that no tap will deliver again. Stdin and programs are
// assumed to deliver their entire input again, unless the role is a sink that accumulates the lines of many runs, by
// appending to a file or by writing a series of rotated files.
func (p *Plan) hasUnrepeatableInput(role string) bool {
	info := p.role(role)
	accumulatesRuns := info.kind == KindSink && (info.Sink.Append || info.sinkTraits.Rotates)
	for name := range p.Upstream(role) {
		if r := p.role(name); r.hasTransientInput() || r.kind == KindTap && !r.tapTraits.Resumes && accumulatesRuns {
			return true
		}
	}
	return false
}

// hasTransientInput reports whether the role is a tap that never delivers a line again: one of submitted jobs, one that
// starts at the current end of its input, or one that never ends and cannot resume from a stored position.
func (r *roleInfo) hasTransientInput() bool {
	t := r.tapTraits
	return t.Jobs != nil || t.SkipsOld || t.Endless && !t.Resumes
}

// RetainsDeadLetters reports whether --from-start retains the dead letters, because some may be the only copy of a
// line.
func (p *Plan) RetainsDeadLetters() bool { return slices.ContainsFunc(p.names, p.hasUnrepeatableInput) }

// DeadLetterNotice returns the message that reports what --from-start did with the count dead letters of earlier runs.
func DeadLetterNotice(count int, retained bool) string {
	if retained {
		return "the dead letters of earlier runs are kept, since a tap cannot reread its input: drop those whose lines you send again"
	}
	return fmt.Sprintf("the dead letters of earlier runs are dropped, %d in all, since their lines are read again", count)
}

// MultiFileSnapshotSinks returns the sinks whose output is a snapshot that consists of several files or objects. A
// snapshot is the result of reading the entire input exactly once. A run that starts without stored positions writes a
// complete new snapshot, so any files that an earlier run left in such an output are stale.
func (p *Plan) MultiFileSnapshotSinks() []string {
	return slices.DeleteFunc(p.Roles(), func(name string) bool {
		r := p.role(name)
		// Directory is set for a sink that writes each record to a file of its own in that directory.
		filePerRecord := r.sinkTraits.Directory != "" || r.sinkTraits.Objects != "" && !r.sinkTraits.Rotates
		// File may be a template for several file names. In that case it differs from Shown, the name that users see.
		writesSeveralFiles := filePerRecord || r.sinkTraits.Objects != "" ||
			r.sinkTraits.File != "" && (r.sinkTraits.Shown != r.sinkTraits.File || strings.Contains(r.sinkTraits.File, "{node}"))
		taps := p.upstreamTaps(name)
		// taps.Restarts is true if some tap upstream delivers all its input again in each run. Without such a tap, each run may
		// bring different lines, as with stdin, so the files of several runs belong together.
		accumulatesRuns := (r.sinkTraits.Rotates || filePerRecord) && !taps.Restarts
		// taps.Continues is true if some tap may resume from a position that it committed outside weir, such as a Kafka offset.
		// The run would then not read the entire input.
		return !writesSeveralFiles || r.Sink.Append || taps.Continues || accumulatesRuns
	})
}

// ReadsFile reports whether any tap reads the local file at path, either by name or through a glob.
func (p *Plan) ReadsFile(path string) bool {
	return slices.ContainsFunc(p.names, func(name string) bool { return p.role(name).tapTraits.FileMatcher()(path) })
}
