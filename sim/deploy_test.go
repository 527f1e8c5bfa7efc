package sim

import (
	"context"
	"slices"
	"testing"
	"time"

	"weir/internal/fault"
	"weir/internal/specfile"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/stream"
	"weir/topology"
)

// shippedPipeline returns tap -> a -> sink as "weir apply --ship" sends it, with the given definition of role a.
func shippedPipeline(t *testing.T, role string) topology.Pipeline {
	text := "pipeline: p\ngraph: tap -> a -> sink\nroles:\n  tap: {tap: {generate: {}}, records: line}\n  a: " + role + "\n  sink: {sink: discard}"
	f, err := specfile.Parse("p.yaml", []byte(text), nil)
	if err == nil {
		_, err = node.Pack(f)
	}
	if err != nil {
		t.Fatal(err)
	}
	return f.Pipeline
}

// A version that cannot load is deployed again and again while nodes fail. The previous one processes every record, also on
// the nodes that restart. The versions need no process, which would stop virtual time.
func TestBrokenDeployUnderFaults(t *testing.T) {
	tier.Slow(t)
	const records = 400
	allowExec := func(cfg *node.Config) { cfg.AllowExec, cfg.Pipelines = true, nil }
	restartWorker := func(tc *testCluster, id string) {
		tc.kill(id)
		tc.launch(allowExec, tc.addrs[id], id, nil)
	}
	faults := []func(*testCluster){
		func(*testCluster) {},
		func(tc *testCluster) { // The leader dies.
			leader := tc.waitFor("s1", "a leader", func(st api.Status) bool { return st.Quorum }).Leader
			tc.kill(leader)
			tc.restart(leader)
		},
		func(tc *testCluster) { restartWorker(tc, "w1") },
		func(tc *testCluster) { // No worker can be reached.
			defer tc.net.Impose(fault.Cut{}, fault.Scope{From: []string{"w1", "w2"}, Both: true})()
			time.Sleep(time.Second) // the length of the cut, in virtual time
		},
		func(tc *testCluster) { restartWorker(tc, "w2") },
	}
	broken := []string{"{exec: [no-such-program]}", "{function: '/f.py:f', interpreter: no-such-python}"}
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		tc.dataRoot, tc.initial = t.TempDir(), shippedPipeline(t, `{jq: '"\(.)old"', raw: true, rate: 10/s}`)
		sink := newCountingSink()
		awaitProgress := func() api.Status {
			before := sink.countVia("old")
			return tc.waitFor("s1", "progress on all nodes", func(st api.Status) bool {
				isDown := func(n api.Node) bool { return n.State != "alive" }
				return isFinished(st) || sink.countVia("old") > before && !slices.ContainsFunc(st.Nodes, isDown) && len(st.Roles) == 4
			})
		}
		tc.startThreeVoters()
		tc.startWith(allowExec, "w1")
		tc.startWith(allowExec, "w2")
		tc.start("s1", sink.role())
		tc.start("t1", onePartition(records).tap("t1"))
		for i, inject := range faults {
			awaitProgress()
			result, deployer := make(chan error, 1), tc.nodes["s1"]
			revision := api.Revision{Pipeline: shippedPipeline(t, broken[i%len(broken)]), Version: 1}
			go func() {
				_, err := deployer.Apply(context.Background(), revision)
				result <- err
			}()
			inject(tc)
			if err := <-result; err == nil || i == 0 && stream.ExitCode(err) != 78 {
				t.Fatalf("deploy %d: got %v, want a rejection", i, err)
			}
		}
		st := awaitProgress()
		for !isFinished(st) {
			st = awaitProgress()
		}
		if version := st.Pipelines[0].Version; version != 1 {
			t.Errorf("the pipeline has version %d, want 1", version)
		}
		sink.checkAllArrived(t, records, true)
	})
}
