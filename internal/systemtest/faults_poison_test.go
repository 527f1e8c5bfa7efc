package systemtest

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/node/api"
)

// TestPoisonRecordBecomesDeadLetter sends a record that kills every node that processes it. The first death makes the
// record a suspect, and it becomes a dead letter after one more death for each attempt. All other records must arrive,
// and there is always a live worker.
func TestPoisonRecordBecomesDeadLetter(t *testing.T) {
	tier.In(t, tier.E2E)
	const lines = 500
	tc := newTestCluster(t, `
pipeline: killer
graph: in -> work -> out
roles:
  in:   {tap: {file: in.txt}, records: line}
  work: {sh: 'read -r l; case "$l" in *KILL*) touch "die-$WEIR_NODE"; exec sleep 60;; esac; echo "$l"', procs: 2, nodes: 3}
  out:  {sink: {file: out.txt}}
`, "v1", "in=in", "w1=work", "w2=work", "w3=work", "out=out")
	var in strings.Builder
	for i := range lines {
		if i == 100 {
			in.WriteString("KILL\n")
		}
		fmt.Fprintf(&in, "%d a line\n", i)
	}
	if err := os.WriteFile(tc.path("in.txt"), []byte(in.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, n := range tc.nodes {
		n.start()
	}
	deaths := 0
	tc.awaitStatus("the end of the run", func(st api.Status) bool {
		for _, name := range []string{"w1", "w2", "w3"} { // The program only requests the kill, and the test performs it.
			if os.Remove(tc.path("die-"+name)) == nil {
				tc.kill(tc.node(name))
				tc.node(name).start()
				deaths++
			}
		}
		return isFinished(st)
	})
	tc.finishAndCheck(lines)
	out := tc.listDeadLetters()
	if n := strings.Count(string(out), `"role": "work"`); n != 1 || deaths < 4 || deaths > 5 {
		t.Errorf("%d deaths and %d dead letters, want 4 deaths, 5 at most, and one letter:\n%s", deaths, n, out)
	}
	t.Logf("%d deaths:\n%s", deaths, out)
}

// listDeadLetters returns the dead letters as JSON. It retries until the list is complete, since the node that was
// killed last may not be back yet.
func (tc *testCluster) listDeadLetters() (list []byte) {
	tc.t.Helper()
	tc.awaitStatus("all keepers of dead letters answer", func(api.Status) bool {
		var err error
		list, err = exec.Command("weir", "dead", "list", "--json", "--addr", "unix:"+tc.node("v1").socket()).Output()
		return err == nil && json.Valid(list)
	})
	return list
}
