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

	"weir/internal/specfile"
	"weir/internal/state/shardhost"
	"weir/internal/step/window"
	"weir/internal/tier"
	"weir/node"
	"weir/sim/internal/check"
	"weir/sim/internal/simmodel"
	"weir/stream/datapath"
)

const (
	liveWindow = "aggregate: {by: {url: .url}, window: {size: 2s, time: .time, late: 1s}, into: {ids: collect(.id)}}"
	dedupeIDs  = "dedupe: {key: .id}"
	userSums   = "aggregate: {by: {user: .user}, into: {ms: sum(.ms)}}"
)

// runStatefulRole simulates in -> work -> out with real roles. work is the YAML of the stateful role, which runs on the
// nodes b and c. The input is unbounded if work has the setting "late".
func runStatefulRole(t *testing.T, work, steps string, bug datapath.Bug) *Result {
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
	f, err := specfile.Parse(filepath.Join(dir, "p.yaml"), []byte(text), nil)
	if err != nil {
		t.Fatal(err)
	}
	sample := simmodel.Sample{Text: generateEvents(rand.New(rand.NewPCG(1, 1)), "in")}
	p, err := simmodel.New(t.Context(), f, simmodel.Options{Samples: map[string][]simmodel.Sample{"in": {sample}}})
	if err != nil {
		t.Fatal(err)
	}
	const cluster = "node a roles in out\nnode b roles work\nnode c roles work\ndisks\nrate 30\nlength 16s\n"
	res := Run(Config{Scenario: mustParse(t, "state", cluster+steps, RealShape(p)), Seed: 1, injectBug: withBug(bug)})
	if res.Err != nil {
		t.Fatal(res.Err)
	}
	return res
}

func withBug(bug datapath.Bug) func(*member, *node.Config) {
	return func(_ *member, cfg *node.Config) { cfg.Hooks.Bug = bug }
}

// checkExact fails the test unless the sinks hold the same lines as in the reference run, which has no faults.
func checkExact(t *testing.T, res *Result) {
	t.Helper()
	checkHeld(t, res)
	if res.Held() && (res.Verdict() != VerdictExact || res.Outcome.Compared == 0) {
		t.Errorf("seed %d: %d lines compared, findings %v; want an exact run", res.Seed, res.Outcome.Compared, res.Outcome.Findings)
	}
}

func hasWrongOutput(res *Result) bool {
	return slices.ContainsFunc(res.Violations, func(v check.Violation) bool { return v.Rule == "U1" })
}

func TestStateSurvivesNodeLoss(t *testing.T) {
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
			res := runStatefulRole(t, work, "bare 3\nat 5s wipe b\nat 10s wipe random c", "")
			checkExact(t, res)
			if res.Nodes != 8 {
				t.Errorf("%d nodes, want two fresh ones beside the six: %v", res.Nodes, res.Timeline.Faults)
			}
		})
	}
}

// Under these settings and faults the output may differ from the reference run, and a finding must explain why.
func TestStateRisksAreReported(t *testing.T) {
	tier.In(t, tier.E2E)
	for name, c := range map[string]struct{ work, steps, finding string }{
		"one copy":    {dedupeIDs + ", copies: 1", "at 5s wipe owner", "has its state only on the disk of .*copies: 2"},
		"both copies": {liveWindow, "bare 3\nat 5s wipe b c", "has lost the last copy"},
		"idle":        {strings.Replace(liveWindow, "late:", "idle: 1s, late:", 1), "at 5s stall in for 8s", "raise idle"},
	} {
		t.Run(name, func(t *testing.T) {
			res := runStatefulRole(t, c.work, c.steps, "")
			checkHeld(t, res)
			if found := res.Outcome.Findings; len(found) != 1 || !regexp.MustCompile(c.finding).MatchString(found[0].String()) {
				t.Errorf("findings %v, want %s", found, c.finding)
			}
		})
	}
}

// stateBugs maps each planted bug to the steps that expose it. In the partition, the previous owner still reaches the
// tap and the sink, but not the voters.
var stateBugs = map[datapath.Bug]string{
	shardhost.BugAckBeforeCopy: "at 5s cut owner -> backup for 1s\nat 5.9s wipe owner",
	shardhost.BugOldOwnerEmits: "bare 3\nlength 20s\nat 5s partition a owner | rest",
	window.BugWatermarkAhead:   "",
}

func TestPlantedStateBugs(t *testing.T) {
	tier.In(t, tier.E2E)
	for bug, steps := range stateBugs {
		t.Run(string(bug), func(t *testing.T) {
			checkExact(t, runStatefulRole(t, liveWindow, steps, ""))
			if res := runStatefulRole(t, liveWindow, steps, bug); !hasWrongOutput(res) {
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
	return mustParse(t, "chaos", text, shape)
}

func TestStatefulSeedsCoverAllSteps(t *testing.T) {
	tier.Slow(t)
	replicated := make(map[string]bool)
	seen := make(map[string]bool) // by verb
	for seed := range uint64(20) {
		s := statefulChaos(t, seed)
		seen[keywordEphemeral] = seen[keywordEphemeral] || s.ephemeral != nil
		for _, st := range s.steps {
			seen[st.action.verb] = true
		}
		for _, role := range s.Graph.Roles() {
			replicated[role] = s.Real.Copied(role)
		}
		if !s.Real.File.Roles["perurl"].Stateful() || !slices.ContainsFunc(s.steps, func(st scenarioStep) bool { return st.action.verb == verbWipe }) {
			t.Errorf("seed %d has no live window, or loses no node", seed)
		}
	}
	for _, word := range []string{keywordEphemeral, verbReinstall, verbLag, verbFull, verbRecover} {
		if !seen[word] {
			t.Errorf("no seed has %s", word)
		}
	}
	if !replicated["fresh"] || !replicated["busiest"] || !replicated["peruser"] {
		t.Errorf("the roles, and whether they have a copy: %v", replicated)
	}
}

func TestStatefulSeedsHold(t *testing.T) {
	tier.In(t, tier.Soak)
	for seed := uint64(1); seed <= 300; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			res := Run(Config{Scenario: statefulChaos(t, seed), Seed: seed})
			checkHeld(t, res)
			t.Logf("%s on %d nodes in %v", res.Verdict(), res.Nodes, res.Virtual)
		})
	}
}

// Random faults must expose planted bugs too, or passing seeds would prove little. The bug in which a previous owner
// keeps emitting is left out, because it needs a longer partition than the seeds generate.
func TestStatefulSeedsFindBugs(t *testing.T) {
	tier.In(t, tier.Soak)
	for _, bug := range []datapath.Bug{shardhost.BugAckBeforeCopy, window.BugWatermarkAhead} {
		t.Run(string(bug), func(t *testing.T) {
			for seed := uint64(1); seed <= 100; seed++ {
				if hasWrongOutput(Run(Config{Scenario: statefulChaos(t, seed), Seed: seed, injectBug: withBug(bug)})) {
					t.Logf("seed %d finds it", seed)
					return
				}
			}
			t.Error("no seed finds it")
		})
	}
}
