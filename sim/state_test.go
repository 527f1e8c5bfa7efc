package sim

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir/internal/simmodel"
	"weir/internal/state/shardhost"
	"weir/internal/step/window"
	"weir/internal/tier"
	"weir/node"
	"weir/node/spec"
	"weir/sim/check"
	"weir/stream"
)

const (
	liveWindow = "aggregate: {by: {url: .url}, window: {size: 2s, time: .time, late: 1s}, into: {ids: collect(.id)}}"
	dedupeIDs  = "dedupe: {key: .id}"
	userSums   = "aggregate: {by: {user: .user}, into: {ms: sum(.ms)}}"
)

// runState runs in -> work -> out, where work has the nodes b and c. The tap is endless if work has a key late.
func runState(t *testing.T, work, steps string, bug stream.Bug) *Result {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "users.csv"), []byte("id,name\n1,Ada\n2,Bo\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	tap := "file: in.jsonl"
	if strings.Contains(work, "late:") {
		tap += ", follow: true"
	}
	text := fmt.Sprintf("pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: {%s}, records: block}\n"+
		"  work: {%s}\n  out: {sink: {file: out.jsonl}}\n", tap, work)
	f, err := spec.Parse(filepath.Join(dir, "p.yaml"), []byte(text), nil)
	if err != nil {
		t.Fatal(err)
	}
	sample := simmodel.Sample{Text: drawEvents(rand.New(rand.NewPCG(1, 1)), "in")}
	p, err := simmodel.New(t.Context(), f, simmodel.Options{Samples: map[string][]simmodel.Sample{"in": {sample}}})
	if err != nil {
		t.Fatal(err)
	}
	const cluster = "node a roles in out\nnode b roles work\nnode c roles work\ndisks\nrate 30\nlength 16s\n"
	res := Run(Config{Scenario: parsed(t, "state", cluster+steps, RealShape(p)), Seed: 1, plant: planting(bug)})
	if res.Err != nil {
		t.Fatal(res.Err)
	}
	return res
}

func planting(bug stream.Bug) func(*member, *node.Config) {
	return func(_ *member, cfg *node.Config) { cfg.Hooks.Bug = bug }
}

// exact fails the test unless the sinks hold the lines of the undisturbed run.
func exact(t *testing.T, res *Result) {
	t.Helper()
	held(t, res)
	if res.Held() && (res.Verdict() != VerdictExact || res.Outcome.Compared == 0) {
		t.Errorf("seed %d: %d lines compared, findings %v; want an exact run", res.Seed, res.Outcome.Compared, res.Outcome.Findings)
	}
}

func rowsDiffer(res *Result) bool {
	return slices.ContainsFunc(res.Violations, func(v check.Violation) bool { return v.Rule == "U1" })
}

func TestStateOutlivesItsNode(t *testing.T) {
	tier.Slow(t)
	for name, work := range map[string]string{
		"window":         liveWindow,
		"dedupe":         dedupeIDs,
		"shards":         userSums + ", nodes: 2",
		"whole":          "sh: sort, mode: whole, copies: 2",
		"lookup":         "lookup: {file: users.csv, csv: true, key: .id, match: .user, into: account}",
		"lookup, server": "lookup: {postgres: {url: '${NO_SUCH_URL}', table: users}, key: .id, match: .user, into: account}",
	} {
		t.Run(name, func(t *testing.T) {
			res := runState(t, work, "bare 3\nat 5s wipe b\nat 10s wipe random c", "")
			exact(t, res)
			if res.Nodes != 8 {
				t.Errorf("%d nodes, want two fresh ones beside the six: %v", res.Nodes, res.Timeline.Faults)
			}
		})
	}
}

// TestStateFindings has the settings and faults under which the rows may differ.
func TestStateFindings(t *testing.T) {
	tier.Slow(t)
	for name, c := range map[string]struct{ work, steps, finding string }{
		"one copy":    {dedupeIDs + ", copies: 1", "at 5s wipe owner", "has its state only on the disk of .*copies: 2"},
		"both copies": {liveWindow, "bare 3\nat 5s wipe b c", "has lost the last copy"},
		"idle":        {strings.Replace(liveWindow, "late:", "idle: 1s, late:", 1), "at 5s stall in for 8s", "raise idle"},
	} {
		t.Run(name, func(t *testing.T) {
			res := runState(t, c.work, c.steps, "")
			held(t, res)
			if found := res.Outcome.Findings; len(found) != 1 || !regexp.MustCompile(c.finding).MatchString(found[0].String()) {
				t.Errorf("findings %v, want %s", found, c.finding)
			}
		})
	}
}

// stateBugs has the faults that expose each planted bug. The old owner still reaches the tap and the sink, but not the voters.
var stateBugs = map[stream.Bug]string{
	shardhost.BugAckBeforeCopy: "at 5s cut owner -> backup for 1s\nat 5.9s wipe owner",
	shardhost.BugOldOwnerEmits: "bare 3\nlength 20s\nat 5s partition a owner | rest",
	window.BugWatermarkAhead:   "",
}

func TestPlantedStateBugs(t *testing.T) {
	tier.Slow(t)
	for bug, steps := range stateBugs {
		t.Run(string(bug), func(t *testing.T) {
			exact(t, runState(t, liveWindow, steps, ""))
			if res := runState(t, liveWindow, steps, bug); !rowsDiffer(res) {
				t.Errorf("the bug is not found: violations %v, findings %v", res.Violations, res.Outcome.Findings)
			}
		})
	}
}

func statefulChaos(t *testing.T, seed uint64) Scenario {
	t.Helper()
	shape, err := StatefulShape(t.Context(), seed)
	if err != nil {
		t.Fatal(err)
	}
	text, err := ChaosFor(LevelHigh, seed, shape)
	if err != nil {
		t.Fatal(err)
	}
	return parsed(t, "chaos", text, shape)
}

func TestStatefulSeedsDrawAllSteps(t *testing.T) {
	tier.Slow(t)
	drawn := make(map[string]bool)
	done := make(map[string]bool) // by verb
	for seed := range uint64(20) {
		s := statefulChaos(t, seed)
		done[wordEphemeral] = done[wordEphemeral] || s.ephemeral != nil
		for _, st := range s.steps {
			done[st.act.verb] = true
		}
		for _, role := range s.Graph.Roles() {
			drawn[role] = s.Real.Copied(role)
		}
		if !s.Real.File.Roles["perurl"].Stateful() || !slices.ContainsFunc(s.steps, func(st step) bool { return st.act.verb == verbWipe }) {
			t.Errorf("seed %d has no live window, or loses no node", seed)
		}
	}
	for _, word := range []string{wordEphemeral, verbReinstall, verbLag, verbFull, verbRecover} {
		if !done[word] {
			t.Errorf("no seed has %s", word)
		}
	}
	if !drawn["fresh"] || !drawn["busiest"] || !drawn["peruser"] {
		t.Errorf("the roles, and whether they have a copy: %v", drawn)
	}
}

func TestStatefulSeeds(t *testing.T) {
	tier.In(t, tier.Soak)
	for seed := uint64(1); seed <= 300; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			res := Run(Config{Scenario: statefulChaos(t, seed), Seed: seed})
			held(t, res)
			t.Logf("%s on %d nodes in %v", res.Verdict(), res.Nodes, res.Virtual)
		})
	}
}

// Random faults must expose planted bugs too, or seeds that hold would show little. The old owner needs a longer partition than they draw.
func TestStatefulSeedsFindBugs(t *testing.T) {
	tier.In(t, tier.Soak)
	for _, bug := range []stream.Bug{shardhost.BugAckBeforeCopy, window.BugWatermarkAhead} {
		t.Run(string(bug), func(t *testing.T) {
			for seed := uint64(1); seed <= 100; seed++ {
				if rowsDiffer(Run(Config{Scenario: statefulChaos(t, seed), Seed: seed, plant: planting(bug)})) {
					t.Logf("seed %d finds it", seed)
					return
				}
			}
			t.Error("no seed finds it")
		})
	}
}
