package sim

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"weir/internal/fault"
	"weir/node"
	"weir/node/api"
)

// joiningNode is a node without roles or pipelines, together with its captured log.
type joiningNode struct {
	*testNode
	log *logCapture
}

// startJoiningNodes starts one node for each argument, named n1, n2 and so on. The argument lists the numbers of the
// node's seeds, which are the nodes that it tries to join. A node without seeds creates a cluster.
func (tc *testCluster) startJoiningNodes(seeds ...[]int) (nodes []joiningNode) {
	tc.t.Helper()
	for _, join := range seeds {
		log := new(logCapture)
		nodes = append(nodes, joiningNode{tc.startWith(func(cfg *node.Config) {
			log.install(cfg)
			cfg.Pipelines, cfg.Join = nil, nil
			for _, seed := range join {
				cfg.Join = append(cfg.Join, testAddr(seed).String())
			}
		}, fmt.Sprint("n", len(tc.joinAddrs)+1)), log})
	}
	return nodes
}

// waitForJoin waits until the node has joined a cluster, and checks that the cluster's Raft log has the given ID.
func (j joiningNode) waitForJoin(t *testing.T, logID string) {
	t.Helper()
	if line := j.log.waitForLine(t, "joined the cluster"); !strings.Contains(line, "log="+logID) {
		t.Errorf("%s, want log %s", line, logID)
	}
}

func hasThreeNodes(st api.Status) bool { return len(st.Nodes) == 3 }

// Nodes that are started with the same command line wait for "weir cluster init" on any one of them. A second init is
// rejected.
func TestInitCreatesClusterOnce(t *testing.T) {
	withGracefulCluster(t, "tap -> sink", func(t *testing.T, tc *testCluster) {
		all := []int{1, 2, 3}
		nodes := tc.startJoiningNodes(all, all, all)
		for _, n := range nodes {
			line := n.log.waitForLine(t, "waiting for a cluster")
			if !strings.Contains(line, "it belongs to no cluster yet: unless the nodes have --expect, run weir cluster init") || strings.Contains(line, n.Addr()) {
				t.Errorf("%s waits with %s", n.Addr(), line)
			}
		}
		created, err := nodes[1].Init(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range nodes {
			n.waitForJoin(t, created.Log)
		}
		want := "cluster " + created.Cluster + ": a cluster already exists: this node belongs to log " + created.Log
		for _, n := range nodes {
			_, err := n.Init(t.Context())
			if e, ok := errors.AsType[*api.Error](err); !ok || e.Text != want || e.Exit != 1 {
				t.Errorf("a second init: %v, want %s", err, want)
			}
		}
	})
}

// Before a node creates a cluster, it checks whether its seeds already belong to one.
func TestInitChecksSeedsFirst(t *testing.T) {
	withGracefulCluster(t, "tap -> sink", func(t *testing.T, tc *testCluster) {
		tc.startJoiningNodes(nil)
		tc.waitFor("n1", "a leader", hasVoters(1))
		late := tc.startJoiningNodes([]int{1})[0]
		if _, err := late.Init(t.Context()); err == nil || !strings.Contains(err.Error(), "a cluster already exists: ") {
			t.Errorf("init of a node whose seed belongs to a cluster: %v", err)
		}
	})
}

// Two clusters that have the same secret, but were initialized separately, do not merge. Each logs one warning.
func TestSeparatelyInitializedClustersStayApart(t *testing.T) {
	withGracefulCluster(t, "tap -> sink", func(t *testing.T, tc *testCluster) {
		a := tc.startJoiningNodes([]int{2})[0]
		created, err := a.Init(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		lift := tc.net.Impose(fault.Cut{}, fault.Scope{}) // a node without a Raft log would accept any connection
		b := tc.startJoiningNodes(nil)[0]
		tc.waitFor("n2", "a cluster of its own", hasVoters(1))
		_, err = b.Init(t.Context())
		other := regexp.MustCompile(`this node belongs to log (\w{16})$`).FindStringSubmatch(fmt.Sprint(err))
		if other == nil {
			t.Fatalf("the second cluster does not name its log: %v", err)
		}
		lift()
		for _, n := range []joiningNode{a, b} {
			line := n.log.waitForLine(t, "connection refused")
			for _, want := range []string{created.Log, other[1], "initialised apart: keep one of the two"} {
				if !strings.Contains(line, want) {
					t.Errorf("%q is not in %s", want, line)
				}
			}
		}
		time.Sleep(3 * time.Second) // the connection is retried every half second
		for _, n := range []joiningNode{a, b} {
			if found := n.log.linesContaining("level=WARN"); len(found) != 1 {
				t.Errorf("said %d times:\n%s", len(found), strings.Join(found, ""))
			}
			if roster := n.View().Roster; len(roster) != 1 {
				t.Errorf("%s has the roster %v, want itself alone", n.ID(), roster)
			}
		}
	})
}

// Two nodes that know each other only through a third are initialized concurrently. Only one cluster is created.
func TestInitAtOnce(t *testing.T) {
	withGracefulCluster(t, "tap -> sink", func(t *testing.T, tc *testCluster) {
		nodes := tc.startJoiningNodes([]int{2, 3}, []int{1}, []int{1})
		for id := range tc.nodes {
			tc.waitFor(id, "gossip knows all", hasThreeNodes)
		}
		type initResult struct {
			created api.Cluster
			err     error
		}
		results := make(chan initResult)
		for _, n := range nodes[1:] {
			go func() { // bounded by the timeout of Init
				created, err := n.Init(t.Context())
				results <- initResult{created, err}
			}()
		}
		one, other := <-results, <-results
		if one.err != nil {
			one, other = other, one
		}
		if one.err != nil || other.err == nil {
			t.Fatalf("one of two makes the cluster, got %v and %v", one.err, other.err)
		}
		for _, n := range nodes {
			n.waitForJoin(t, one.created.Log)
		}
	})
}

// The node that creates the cluster is not among the seeds of any other node. The others still find and join it.
func TestInitOnNodeThatIsNoSeed(t *testing.T) {
	withGracefulCluster(t, "tap -> sink", func(t *testing.T, tc *testCluster) {
		const nobody = 9
		nodes := tc.startJoiningNodes([]int{nobody}, []int{1}, []int{1})
		tc.waitFor("n3", "gossip knows all", hasThreeNodes)
		created, err := nodes[2].Init(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range nodes {
			n.waitForJoin(t, created.Log)
		}
	})
}
