package rerun

import (
	"fmt"
	"slices"
	"strings"

	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/plan"
)

// IrreversibleOutputs describes the output that --from-start cannot undo. That flag discards a pipeline's progress and
// the text files that its sinks wrote, but not rows in a table or messages in a topic. There is one message for each
// such sink. unmarkedSinks is LocalFacts.UnmarkedSinks.
func IrreversibleOutputs(p *plan.Plan, unmarkedSinks ...string) (messages []string) {
	const duplicateWarning = "so it gets the same lines again"
	for _, name := range p.Roles() {
		var output string
		switch r, t := p.File().Roles[name], p.Traits(name); {
		// Skip the roles that have nothing to undo, or whose output --from-start removes: a local text file. A sink with the
		// trait Results only returns records to the submitters of jobs.
		case p.Kind(name) != plan.KindSink, t.Sink.File != "", t.Sink.Stdout, t.Sink.Results, r.Sink.Discard:
			continue
		case t.Sink.PerInput, slices.Contains(ReplacedObjectSinks(p), name) && !slices.Contains(unmarkedSinks, name):
			continue
		case t.Sink.Upserts:
			output = fmt.Sprintf("the rows in %s: this run replaces those with the same key, and no others", kinds.DescribeDestination(r.Sink))
		case t.Sink.Stores == connector.StoresRows:
			continue // Decide has found the table empty, or the user has allowed duplicates.
		case t.Sink.Topic != "":
			output = fmt.Sprintf("the records in topic %s, %s", t.Sink.Topic, duplicateWarning)
		case t.Sink.RecordName != "" && t.Sink.Objects != "":
			output = fmt.Sprintf("the objects at %s: this run replaces those with the same key, and no others", t.Sink.Objects)
		case t.Sink.RecordName != "":
			output = fmt.Sprintf("the files in %s: this run replaces those with the same name, and no others", t.Sink.Shown)
		case t.Sink.Objects != "":
			output = fmt.Sprintf("the objects at %s, %s", t.Sink.Objects, duplicateWarning)
		default:
			output = fmt.Sprintf("what it has sent to %s, %s", kinds.DescribeDestination(r.Sink), duplicateWarning)
		}
		messages = append(messages, "role "+name+" cannot undo "+output)
	}
	return messages
}

// KeepsAllDeadLetters reports whether StartOver drops no dead letter of p, because any may be the only copy of a line.
func (v Verdict) KeepsAllDeadLetters(p *plan.Plan) bool {
	return len(v.KeepOutput)+len(v.KeptInputs) > 0 || slices.ContainsFunc(p.Roles(), p.HasUnrepeatableInput)
}

// DeadLetterNotice returns the message that reports what --from-start did with the dead letters of earlier runs.
func DeadLetterNotice(dropped, kept int, keepsAll bool) string {
	switch {
	case keepsAll:
		return "the dead letters of earlier runs are kept, since a tap cannot reread its input: drop those whose lines you send again"
	case kept > 0:
		return fmt.Sprintf("kept %s whose input may be gone, and dropped %d whose lines are read again", plural(kept, "dead letter"), dropped)
	}
	return fmt.Sprintf("the dead letters of earlier runs are dropped, %d in all, since their lines are read again", dropped)
}

// MultiFileSnapshotSinks returns the sinks whose output is a snapshot that consists of several files or objects. A
// snapshot is the result of reading the entire input exactly once. A run that starts without stored positions writes a
// complete new snapshot, so any files that an earlier run left in such an output are stale.
func MultiFileSnapshotSinks(p *plan.Plan) []string {
	return slices.DeleteFunc(p.Roles(), func(name string) bool {
		r, t := p.File().Roles[name], p.Traits(name)
		filePerRecord := t.Sink.Directory != "" || t.Sink.Objects != "" && t.Sink.RecordName != ""
		// File may be a template for several file names. In that case it differs from Shown, the name that users see.
		writesSeveralFiles := filePerRecord || t.Sink.Objects != "" ||
			t.Sink.File != "" && (t.Sink.Shown != t.Sink.File || strings.Contains(t.Sink.File, "{node}"))
		taps := p.SinkConfig(name).Feed
		// taps.Restarts is true if some tap upstream delivers all its input again in each run. Without such a tap, each run may
		// bring different lines, as with stdin, so the files of several runs belong together.
		accumulatesRuns := (t.Sink.Rotates || filePerRecord) && !taps.Restarts
		// taps.Continues is true if some tap delivers only new lines, as a webhook or a Kafka group does.
		// The run would then not read the entire input.
		return !writesSeveralFiles || r.Sink.Append || taps.Continues || accumulatesRuns
	})
}
