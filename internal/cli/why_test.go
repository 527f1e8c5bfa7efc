package cli

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/node/api"
)

// sleeper is a role whose program takes so many seconds a line, in Perl, and uses no CPU.
func sleeper(seconds string, procs int) string {
	return fmt.Sprintf(`{exec: [perl, -pe, '$| = 1; select(undef, undef, undef, %s)'], mode: line, procs: %d}`, seconds, procs)
}

// weir runs a command that asks the node, and returns what it prints.
func (n *started) weir(args ...string) string {
	n.hand.t.Helper()
	cmd := exec.Command("weir", append(args, "--addr", "unix:"+n.socket())...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		n.hand.t.Fatalf("weir %q: %v", args, err)
	}
	return strings.TrimSpace(string(out))
}

// TestWhy makes causes on purpose, with real processes. The simulator's TestWhy makes the others.
func TestWhy(t *testing.T) {
	tier.In(t, tier.E2E)
	sideBySide(t)
	cpus := runtime.NumCPU()
	const flood, cat, discard = "{generate: {size: 20}}", "{exec: [cat], mode: line}", "discard"
	for _, c := range []struct {
		cause          api.Cause
		tap, work, out string
		edge           string // from in to work
		workers        int
		says           string
	}{
		{api.CauseNone, "{generate: {size: 20, rate: 50}}", cat, discard, "", 1, `nothing limits it: it keeps up with its input \([1-9]\d`},
		{api.CauseNone, "{generate: {size: 20, rate: 4}}", "{sh: 'exit 65'}", discard, "", 1, `But work gives records up`},
		{api.CauseSlowProgram, flood, sleeper("0.02", cpus), discard, "", 2,
			`work limits it \(2 nodes, busy \d+ %, [\d,]+ records/s; upstream blocked \d+ %\)\. It waits for its program: \d\d ms a record`},
		{api.CauseFewHandlers, flood, sleeper("0.02", 1), discard, "", 1, `only 1 handler on w1.* Raise procs`},
		{api.CauseSlowNode, flood, sleeper(`$ENV{WEIR_NODE} eq "w2" ? 0.2 : 0.01`, cpus), discard, "", 2, `Node w2 takes .* weir drain w2`},
		{api.CauseSkewedKey, flood, sleeper("0.02", cpus), discard, "by: key, key: 'field:2'", 2, `The key field:2 is skewed`},
		{api.CauseSlowSink, flood, cat, "{sh: 'cat >/dev/null; sleep 1'}", "", 1, `out limits it .* until its writes are durable`},
		{api.CauseStoreAway, flood, cat, "{redis: {url: 'redis://127.0.0.1:1', stream: s}}", "", 1, `out limits it .*connection refused`},
		{api.CauseRetry, "{generate: {size: 20, records: 3}}", "{sh: 'exit 75'}", discard, "", 1, `work limits it .* again`},
		{api.CauseRate, flood, "{exec: [cat], mode: line, rate: 20/s}", discard, "", 1, `work limits it .* Raise rate`},
		{api.CauseCPU, flood, fmt.Sprintf(`{exec: [perl, -pe, '$| = 1; 1 for 1..1e6'], mode: line, procs: %d}`, 3*cpus), discard, "", 1,
			`work limits it .* no CPU left`},
		{api.CausePaused, flood, sleeper("0.02", 1), discard, "", 1, `work is paused\. weir resume p/work`},
		{api.CauseNoNode, flood, cat, discard, "", 0, `work runs on no node.* --role work`},
	} {
		t.Run(string(c.cause), func(t *testing.T) {
			if c.cause == api.CauseFewHandlers && cpus == 1 {
				t.Skip("with one CPU, one process is the default")
			}
			file := fmt.Sprintf("pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: %s, records: line}\n  work: %s\n  out: {sink: %s}\n",
				c.tap, c.work, c.out)
			if c.edge != "" {
				file += "edges: {in -> work: {" + c.edge + "}}\n"
			}
			h := newHand(t, file, []string{"in=in", "out=out", "w1=work", "w2=work"}[:2+c.workers]...)
			for _, n := range h.nodes {
				n.start()
			}
			h.until("all roles", func(st api.Status) bool { return len(st.Roles) == len(h.nodes) })
			if c.cause == api.CausePaused {
				h.until("a pause", func(api.Status) bool {
					return api.Do(t.Context(), "unix:"+h.nodes[0].socket(), "POST /v1/pipelines/p/pause?role=work", nil, nil) == nil
				})
			}
			inARow := 0 // one right answer may be chance
			h.until("the right answer, three times in a row", func(api.Status) bool {
				why, err := askWhy(t.Context(), "unix:"+h.nodes[0].socket(), []string{"p"})
				t.Log(strings.TrimSpace(limitsText(why)), err)
				if inARow++; err != nil || why.Limits[0].Cause != c.cause || !regexp.MustCompile(c.says).MatchString(limitsText(why)) {
					inARow = 0
				}
				return inARow == 3
			})
		})
	}
}

func TestBar(t *testing.T) {
	before := api.Status{Roles: []api.Role{{Pipeline: "p", Role: "in", Node: "a", IdleSeconds: 9}, {Pipeline: "p", Role: "work", Node: "b"}}}
	now := api.Status{Roles: []api.Role{
		{Pipeline: "p", Role: "in", Node: "a", BusySeconds: 0.25, BlockedSeconds: 0.5, IdleSeconds: 9.25},
		{Pipeline: "p", Role: "work", Node: "b", BusySeconds: 2},
	}}
	const want = `
  in    █████▒▒▒▒▒▒▒▒▒▒·····  busy  25 %  blocked  50 %
  work  ████████████████████  busy 100 %  blocked   0 %
  out   ····················  busy   0 %  blocked   0 %`
	if got := roleBars(before, now, api.Pipeline{Name: "p", Roles: []string{"in", "work", "out"}}); got != want {
		t.Errorf("got%s\nwant%s", got, want)
	}
}
