package datadir

import (
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/cluster/callerdir"
	"weir/internal/failure/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/node"
	"weir/node/api"
)

// The pipeline files that the test cases edit.
const (
	sumPipeline = `pipeline: p
graph: in -> work -> out, sum; sum -> sums
roles:
  in:   {tap: {file: in.txt}}
  work: {exec: [cat]}
  out:  {sink: {file: out.txt}}
  sum:  {aggregate: {into: {lines: count}}}
  sums: {sink: {file: sums.txt}}
`
	copyPipeline = `pipeline: p
graph: in -> work -> out
roles:
  in:   {tap: {file: in.txt}, records: line}
  work: {exec: [cat]}
  out:  {sink: {file: out.txt}}
`
	generatePipeline = `pipeline: p
graph: in -> work -> out
roles:
  in:   {tap: {generate: {rate: 20}}}
  work: {exec: [cat]}
  out:  {sink: discard}
`
)

const repeatsCalls = "; --from-start repeats the calls of role work, because it does not store their results"

// runEnding is how the simulated earlier run ended.
type runEnding int

const (
	finished runEnding = iota
	stopped            // by Ctrl-C, with all records acked
	killed
)

// TestEditAfterRunIsAcceptedOrRejected checks that `weir plan` (ForPreview) and the next run reach the
// same decision from what the earlier run stored.
func TestEditAfterRunIsAcceptedOrRejected(t *testing.T) {
	const (
		inFlight = " while records are in flight, so role out could get their lines twice: " +
			"run the earlier file until it ends, or until it has caught up with its input and you stop it with Ctrl-C"
		replaces = " with the results of only the new input: set append: true, move that file away"
	)
	newStep := []string{"work -> out", "work -> mark -> out", "roles:", "roles:\n  mark: {jq: .}"}
	newSink := []string{"graph: ", "graph: in -> copy; ", "roles:", "roles:\n  copy: {sink: {file: copy.txt}}"}
	appendingSink := slices.Concat(newSink, []string{"copy.txt", "copy.txt, append: true"})
	otherOutput := []string{"out.txt", "out.csv, csv: true"}
	for _, c := range []struct {
		name      string
		target    plan.ExecutionTarget
		file      string
		ended     runEnding
		edit      []string // pairs of old and new text
		existing  string   // a nonempty file that no run has written
		rejection string   // without the final remedy; "" if the edit is accepted
	}{
		{"nothing after a kill", plan.SingleNode, sumPipeline, killed, nil, "", ""},
		{"new step", plan.SingleNode, copyPipeline, finished, newStep, "", ""},
		{"new step after a kill", plan.SingleNode, copyPipeline, killed, newStep, "", "role mark is new" + inFlight},
		{"nothing after a kill on a cluster", plan.RemoteCluster, copyPipeline, killed, nil, "", ""},
		{"new step after a kill on a cluster", plan.RemoteCluster, copyPipeline, killed, newStep, "", "role mark is new" + inFlight},
		{
			"aggregate after a kill", plan.SingleNode, sumPipeline, killed, []string{"lines: count", "n: count"}, "",
			"role sum has a different aggregate.into, and its state was built with the old one: undo that edit",
		},
		{
			"lines from an endless tap", plan.LocalProcesses, generatePipeline, stopped, []string{"{rate: 20}}", "{rate: 20}}, records: line"}, "",
			"role in would have records: line instead of block, and read its input again: write records: block there",
		},
		{"new sink", plan.SingleNode, copyPipeline, finished, newSink, "", ""},
		{"new sink whose file exists", plan.SingleNode, copyPipeline, finished, newSink, "copy.txt", "role copy would replace FOLDER/copy.txt" + replaces},
		{"new sink that appends to its file", plan.SingleNode, copyPipeline, finished, appendingSink, "copy.txt", ""},
		{"other output", plan.SingleNode, copyPipeline, finished, otherOutput, "old.csv", ""},
		{"other output that exists", plan.SingleNode, copyPipeline, finished, otherOutput, "out.csv", "role out would replace FOLDER/out.csv" + replaces},
	} {
		t.Run(c.name, func(t *testing.T) {
			folder := t.TempDir()
			path := filepath.Join(folder, "d")
			writeFile(t, filepath.Join(folder, "in.txt"), "1\n")
			simulateRun(t, path, planOf(t, folder, c.file, c.target), c.ended)
			if c.existing != "" {
				writeFile(t, filepath.Join(folder, c.existing), "old\n")
			}
			text := c.file
			for pair := range slices.Chunk(c.edit, 2) {
				if !strings.Contains(text, pair[0]) {
					t.Fatalf("the file lacks %q", pair[0])
				}
				text = strings.Replace(text, pair[0], pair[1], 1)
			}
			var rejection string
			if c.rejection != "" {
				rejection = strings.ReplaceAll(c.rejection, "FOLDER", folder) + ", or start over with --from-start" + repeatsCalls
			}

			checkRejection(t, ForPreview(path, parsePipeline(t, folder, text), testMachine), rejection)
			d := lockDir(t, path, planOf(t, folder, text, c.target))
			defer d.Unlock()
			checkRejection(t, d, rejection)
		})
	}
}

// The directory records that an earlier run removed a tap, even though no later file mentions that tap.
func TestRemovedTapCannotReturn(t *testing.T) {
	folder := t.TempDir()
	path := filepath.Join(folder, "d")
	otherTap := strings.NewReplacer("in ->", "other ->", "in: ", "other: ", "in.txt", "more.txt").Replace(copyPipeline)
	simulateRun(t, path, planOf(t, folder, copyPipeline, plan.SingleNode), finished)
	simulateRun(t, path, planOf(t, folder, otherTap, plan.SingleNode), finished)
	d := lockDir(t, path, planOf(t, folder, copyPipeline, plan.SingleNode))
	defer d.Unlock()
	checkRejection(t, d, "role in lost its position when it was removed, "+
		"so its input would be read again, and role out would have those lines twice: keep role in from that input, or start over with --from-start; "+
		"--from-start cannot read the input that is missing (the input of the removed role other), so the new results lack its lines, "+
		"and old output files are kept as NAME.1. It repeats the calls of role work, because it does not store their results")
}

func TestOnlyDirOfStartIsRejected(t *testing.T) {
	commands := map[plan.ExecutionTarget]string{
		plan.LongRunning: "start", plan.SingleNode: "run", plan.LocalProcesses: "up", plan.RemoteCluster: "run with --join or --on",
	}
	for owner, command := range commands {
		for _, place := range []plan.ExecutionTarget{plan.SingleNode, plan.LocalProcesses, plan.RemoteCluster} {
			t.Run(commands[place]+" after "+command, func(t *testing.T) {
				path := t.TempDir()
				writeNodeFiles(t, path, owner)
				var message string
				if owner == plan.LongRunning {
					message = "data directory " + path + " belongs to weir " + command + ": use that command, or choose another directory"
				}
				_, err := New(path, planOf(t, path, copyPipeline, place))
				checkError(t, err, exitcode.Config, message)
			})
		}
	}
}

var testMachine = plan.Machine{CPUs: 2, Threads: 2}

func parsePipeline(t *testing.T, folder, text string) *pipefile.File {
	t.Helper()
	f, err := pipefile.Parse(filepath.Join(folder, "p.yaml"), []byte(text), nil, plan.Resolve)
	if err != nil {
		t.Fatalf("%v in\n%s", err, text)
	}
	return f
}

func planOf(t *testing.T, folder, text string, target plan.ExecutionTarget) *plan.Plan {
	t.Helper()
	return plan.New(parsePipeline(t, folder, text), plan.RunMode{Place: target, Machine: testMachine, DataDir: true})
}

func lockDir(t *testing.T, path string, p *plan.Plan) *Dir {
	t.Helper()
	d, err := New(path, p)
	if err == nil {
		err = d.Lock()
	}
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// simulateRun leaves the directory as a run would in which a record passed every edge. It starts no nodes.
func simulateRun(t *testing.T, path string, p *plan.Plan, ended runEnding) {
	t.Helper()
	d := lockDir(t, path, p)
	defer d.Unlock()
	if err := d.BeginRun(checkRejection(t, d, "")); err != nil {
		t.Fatal(err)
	}
	writeNodeFiles(t, path, p.RunMode().Place)
	if ended == killed {
		return
	}
	pipeline := p.Pipeline()
	status := api.Status{Pipelines: []api.Pipeline{{Name: pipeline.Name, RecordsIn: 1}}}
	for _, e := range pipeline.Graph.Edges {
		status.Edges = append(status.Edges, api.Edge{Pipeline: pipeline.Name, From: e.From, To: e.To, DeliveriesTotal: 1})
	}
	var cause error
	if ended == stopped {
		cause = exitcode.ErrInterrupted
	}
	if err := d.EndRun(RunOutcome{Status: status, Complete: ended == finished}, cause); !errors.Is(err, cause) {
		t.Fatal(err)
	}
}

// writeNodeFiles writes the files that show that nodes have run in a directory.
func writeNodeFiles(t *testing.T, path string, target plan.ExecutionTarget) {
	t.Helper()
	if target == plan.RemoteCluster {
		if err := os.MkdirAll(filepath.Join(path, callerdir.NodeName, callerdir.PositionsDirName), 0o700); err != nil {
			t.Fatal(err)
		}
		return
	}
	secret := make([]byte, 32)
	nodeDir := map[plan.ExecutionTarget]string{plan.LongRunning: ".", plan.SingleNode: RunNodeID, plan.LocalProcesses: "work-1"}[target]
	writeFile(t, filepath.Join(path, "secret"), hex.EncodeToString(secret))
	writeFile(t, filepath.Join(path, nodeDir, "node.json"), fmt.Sprintf(`{"cluster":%q}`, node.ClusterOf(secret)))
	writeFile(t, filepath.Join(path, nodeDir, "lock"), "")
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
}

// checkRejection returns the verdict on the next run, and checks its rejection, which is "" for a run that continues.
func checkRejection(t *testing.T, d *Dir, want string) rerun.Verdict {
	t.Helper()
	facts, err := d.Facts(&rerun.LocalFacts{Flags: rerun.Request{Resume: true}}, nil, false)
	if err == nil && facts.NeedsDetails() {
		err = d.AddDetails(&facts)
	}
	verdict := rerun.Decide(facts)
	if err != nil || verdict.Rejection.String() != want {
		t.Fatalf("got the rejection %q and the error %v, want %q", verdict.Rejection.String(), err, want)
	}
	return verdict
}

// checkError checks that err has the given exit code and message, or that it is nil if message is "".
func checkError(t *testing.T, err error, code int, message string) {
	t.Helper()
	if message == "" {
		if err != nil {
			t.Errorf("got the error %q, want none", err)
		}
		return
	}
	if coded, ok := errors.AsType[*exitcode.Error](err); !ok || coded.Code != code || err.Error() != message {
		t.Errorf("got the error %v, want %q with exit code %d", err, message, code)
	}
}
