package systemtest

import (
	"fmt"
	"os"
	"slices"
	"testing"

	"weir/internal/failure/exitcode"
	"weir/internal/tier"
)

// clusterShares is how many runs of make ci-full it takes to run all cases of runClusterScenarios.
const clusterShares = 2

// runClusterScenarios runs the operations that only a long-running cluster has. Each depends on one feature, and gets a case
// for each of its values instead of rows in the covering array. The role under test has side effects, so no call may repeat.
func runClusterScenarios(t *testing.T, binary string, f *promiseFeatures, pool *serverPool) {
	base := promiseCase{runMode: "cluster", promisePipeline: promisePipeline{
		tap:  f.taps[slices.Index(f.names[tapDimension], "file")],
		sink: f.sinks[slices.Index(f.names[sinkDimension], "file")],
		role: "each", settings: "side effects", format: jsonLines,
	}}
	operations := map[string]func(*promiseScenario){
		"broken deploy":  (*promiseScenario).deployBrokenDuringCall,
		"identical node": (*promiseScenario).addIdenticalNodeDuringCall,
	}
	var cases []promiseCase
	for _, role := range []string{"line", "frame", "function", "threads"} {
		c := base
		c.operation, c.role = "broken deploy", role
		cases = append(cases, c)
	}
	for _, tap := range f.taps {
		c := base
		c.operation, c.tap = "identical node", tap
		if readsFiles := tap.File != "" || tap.Globs != nil; readsFiles && c.lintError() == "" {
			cases = append(cases, c)
		}
	}
	for _, i := range tier.Share(t, clusterShares, tier.Range(0, uint64(len(cases)))) {
		c := cases[i]
		t.Run(fmt.Sprintf("%s,%s,%s", c.operation, c.tap.name, c.role), func(t *testing.T) {
			parallelWithNodes(t, c.nodeCount()+1)
			s := newPromiseScenario(t, i, c, binary, pool)
			defer s.logStatusIfFailed()
			operations[c.operation](s)
			s.finish()
		})
	}
}

// deployBrokenDuringCall ships a syntax error, which must be rejected.
func (s *promiseScenario) deployBrokenDuringCall() {
	s.shipsWork = true
	s.launchAndHold()
	s.shell("echo '; oops(' | tee -a relay.pl >>relay.py")
	s.expectExit(s.startCommand("apply weir.yaml --ship"), exitcode.Config)
	s.releaseCall()
}

// addIdenticalNodeDuringCall starts a second node for the tap, which must leave the files to the first.
func (s *promiseScenario) addIdenticalNodeDuringCall() {
	s.launchAndHold()
	twin := s.startNode("twin", "--file weir.yaml --role in --join "+s.nodeAddrs["main"])
	s.await(twin, func() error {
		if len(s.pipelineStatus().Taps) > 1 && s.tap.File != "" { // The twin reads the file too, which the promises reject.
			return nil
		}
		_, err := os.Stat(s.path("twin/ledgers/p/in/owner"))
		return err
	})
	s.releaseCall()
}
