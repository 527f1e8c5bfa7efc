package cli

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

// A record that takes each node with it that has it in hand is a dead letter after as many deaths
// as there are attempts and the one that made it a suspect; every other record arrives, and there is
// always a worker.
func TestRecordThatKills(t *testing.T) {
	tier.In(t, tier.E2E)
	const lines = 500
	h := newHand(t, `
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
	if err := os.WriteFile(h.path("in.txt"), []byte(in.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, n := range h.nodes {
		n.start()
	}
	deaths := 0
	h.until("the end of the run", func(st api.Status) bool {
		for _, name := range []string{"w1", "w2", "w3"} { // the record's wish: it is at the test's hands that they die
			if os.Remove(h.path("die-"+name)) == nil {
				h.kill(h.place(name))
				h.place(name).start()
				deaths++
			}
		}
		return runEnded(st)
	})
	h.finish(lines)
	out := h.deadLetters()
	if n := strings.Count(string(out), `"role": "work"`); n != 1 || deaths < 4 || deaths > 5 {
		t.Errorf("%d deaths and %d dead letters, want 4 deaths, 5 at most, and one letter:\n%s", deaths, n, out)
	}
	t.Logf("%d deaths:\n%s", deaths, out)
}

// deadLetters returns the list as JSON. It waits until the list is complete, since the node that was killed last may not be back yet.
func (h *hand) deadLetters() (list []byte) {
	h.t.Helper()
	h.until("all keepers of dead letters answer", func(api.Status) bool {
		var err error
		list, err = exec.Command("weir", "dead", "list", "--json", "--addr", "unix:"+h.place("v1").socket()).Output()
		return err == nil && json.Valid(list)
	})
	return list
}
