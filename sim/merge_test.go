package sim

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/stream"
	"weir/stream/datapath"
)

// mergeGraphs are graphs with one merge. A change from one to another adds a branch, removes one, or inserts a role.
var mergeGraphs = []string{
	"tap -> a, b -> join -> sink",
	"tap -> a, b, c -> join -> sink",
	"tap -> a, c -> join -> sink",
	"tap -> a -> b -> join; tap -> c -> join -> sink",
}

// validMergeRows are the rows that mergeGraphs can produce for a record, as the paths of its parts. The branches are
// those of the version under which the record left the tap, but role a uses the edges that it has when it emits.
var validMergeRows = []string{"a+b", "ab+b", "a+b+c", "ab+b+c", "a+c", "ab+c"}

// While the graph changes and nodes die, each record is merged exactly once, from the branches of a single version.
func TestMergeSurvivesGraphChanges(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	for seed := range tier.Size[uint64](1, 2) {
		if wrong := runMergeChanges(t, seed); wrong != nil {
			t.Errorf("seed %d: %d are wrong; %s", seed, len(wrong), wrong[0])
		}
	}
}

// runMergeChanges changes the graph of a merge ten times, and returns a description of each wrong row.
func runMergeChanges(t *testing.T, seed uint64) (wrong []string) {
	withCluster(t, mergeGraphs[0], func(tc *testCluster) {
		const n = 20_000
		r := rand.New(rand.NewPCG(seed, 1))
		tc.dataRoot = t.TempDir()
		sink := newCountingSink()
		tc.start("n1")
		tc.start("s1", node.Role{Name: "sink", Sink: sink})
		worker := func(name string) node.Role {
			if name == "join" {
				return node.Role{Name: name, Handler: joinHandler, Assembly: &datapath.Assembly{}}
			}
			return node.Role{Name: name, Handler: appendName(name)}
		}
		roles := []string{"a", "b", "c", "join"}
		for _, name := range roles {
			tc.start(name+"1", worker(name))
			tc.start(name+"2", worker(name))
		}
		tc.start("t1", onePartition(n).tap("t1"))
		current := 0
		for range 10 {
			time.Sleep(time.Duration(100+r.IntN(1000)) * time.Millisecond)
			current = (current + 1 + r.IntN(len(mergeGraphs)-1)) % len(mergeGraphs)
			tc.apply("n1", mergeGraphs[current])
			if name := roles[r.IntN(len(roles))]; r.IntN(2) == 0 {
				tc.kill(name + "1")
				tc.restart(name+"1", worker(name))
			}
		}
		tc.waitFor("n1", "the end", isFinished)
		wrong = findWrongRows(sink, n)
	})
	return wrong
}

// joinHandler merges the parts of a record into its number followed by their paths, as in "7a+b".
var joinHandler = stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
	paths := make([]string, len(r.Parts))
	number := ""
	for i, p := range r.Parts {
		paths[i] = strings.TrimLeft(string(p.Body), "0123456789")
		number = strings.TrimSuffix(string(p.Body), paths[i])
	}
	return e.Emit(ctx, stream.Out{Body: []byte(number + strings.Join(paths, "+"))})
})

// findWrongRows returns a message for each record that does not have exactly one row, or whose row is not valid.
func findWrongRows(s *countingSink, n int) (wrong []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range n {
		var rows []string
		for row, times := range s.byNumber[fmt.Sprint(i)] {
			rows = append(rows, slices.Repeat([]string{row}, times)...)
		}
		if len(rows) != 1 || !slices.Contains(validMergeRows, rows[0]) {
			wrong = append(wrong, fmt.Sprintf("record %d has the rows %q", i, rows))
		}
	}
	return wrong
}

// A node that has not yet learned of a graph change rejects the links of the new graph. It accepts them once it has
// caught up.
func TestLaggingNodeAcceptsLinksAfterCatchUp(t *testing.T) {
	tier.In(t, tier.E2E)
	const text = "graph source -> extra, left, right -> join -> sink\nrole join merges any\nrate 50\nlength 20s\nbare 3\n" +
		"at 6s omit extra for 3s\nat 8s cut voter <-> extra for 6s"
	r := Run(Config{Scenario: mustParse(t, "stale", text, Shape{Nodes: 10}), Seed: 1})
	checkAllAcked(t, r)
	if r.History.Reached()["a link is refused because our state is behind"] == 0 {
		t.Error("no link was refused")
	}
}

// withMergeUnderPut calls f while "weir put" sends records to a merge whose branch b takes 100 ms per record. It then
// checks that every record has arrived once.
func withMergeUnderPut(t *testing.T, f func(tc *testCluster, merge node.Role)) {
	withCluster(t, mergeGraphs[0], func(tc *testCluster) {
		const n = 3000
		tc.tapIsPut = true
		tc.initial = tc.newPipeline(mergeGraphs[0])
		sink, merge := newCountingSink(), node.Role{Name: "join", Handler: joinHandler, Assembly: &datapath.Assembly{}}
		slow := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			return cmp.Or(sleepCtx(ctx, 100*time.Millisecond), e.Emit(ctx, r.Out))
		})
		first := tc.start("n1", node.Role{Name: "sink", Sink: sink})
		tc.start("a1", node.Role{Name: "a", Handler: appendName("a")}, node.Role{Name: "c", Handler: appendName("c")})
		tc.start("b1", node.Role{Name: "b", Handler: slow})
		tc.start("join1", merge)
		tc.waitFor("n1", "four nodes", func(api.Status) bool { return len(first.View().Roster) == 4 })
		var lines bytes.Buffer
		for i := range n {
			fmt.Fprintln(&lines, i)
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		put := make(chan error, 1)
		go func() {
			put <- first.Put(ctx, &api.PutTo{Pipeline: "p", Feed: api.Feed{Reader: &lines}}, func(...api.Put) error { return nil })
		}()
		time.Sleep(2 * time.Second)
		f(tc, merge)
		if err := <-put; err != nil {
			t.Error(err)
		}
		sink.checkAllArrived(t, n, false)
	})
}

// When a merge is removed, the links of a put stay open until the merge has received all its parts.
func TestMergeGoesDuringAPut(t *testing.T) {
	withMergeUnderPut(t, func(tc *testCluster, _ node.Role) { tc.apply("n1", "tap -> c -> sink") })
}

// When the only node of a merge leaves, it does not wait for parts that can no longer arrive.
func TestOnlyMergeLeaves(t *testing.T) {
	withMergeUnderPut(t, func(tc *testCluster, merge node.Role) {
		start := time.Now()
		tc.nodes["join1"].stop(context.Canceled)
		<-tc.nodes["join1"].done
		if took := time.Since(start); took > 6*time.Second {
			tc.t.Errorf("it took %v to leave", took)
		}
		tc.start("join2", merge)
	})
}

func TestOmitStepErrors(t *testing.T) {
	const graph = "graph source -> left, right -> join -> sink\nrole join merges any\nrole right drops 1%\n"
	for step, want := range map[string]string{
		"omit":       "expected: omit ROLE",
		"omit lft":   "did you mean left?",
		"omit join":  "expected a role in a branch of a merge",
		"omit right": "the role must give one record for each",
		"omit left":  "a merge must keep two branches",
	} {
		if _, err := ParseScenario("omit", graph+step, Shape{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", step, err, want)
		}
	}
}
