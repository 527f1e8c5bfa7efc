package sim

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"weir/internal/tier"
	"weir/node"
	"weir/sim/internal/check"
)

// The scenario torn-log must really tear some logs: nodes start from a Raft log that differs from what they last wrote.
func TestNodesStartFromTornLogs(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	var written sync.Map // by path: the content after the last write
	torn := 0
	watch := func(_ *member, c *node.Config) {
		path := filepath.Join(c.DataDir, "log")
		if last, ok := written.Load(path); ok {
			if now, err := os.ReadFile(path); err == nil && string(now) != last {
				torn++
			}
		}
		commit := c.Hooks.Commit
		c.Hooks.Commit = func(path string, next func() error) error {
			failed := commit(path, next)
			now, err := os.ReadFile(path)
			written.Store(path, string(now))
			return errors.Join(failed, err)
		}
	}
	checkAllAcked(t, Run(Config{Scenario: mustBuiltin(t, "torn-log"), Seed: 1, injectBug: watch}))
	if t.Logf("%d torn logs", torn); torn == 0 {
		t.Error("no log was torn")
	}
}

// A record on a keyed edge becomes a dead letter, and later records with its key reach the sink. Its worker and its tap
// restart, and the tap reads the record again, because the other branch has not acked it. The handler would accept it
// this time, but it must remain a dead letter.
func TestKeyedDeadLetterSurvivesRestart(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const text = `
graph source -> work -> sink; source -> other
role source nodes 1
role work nodes 1 deadline 300ms
role sink nodes 1
role other nodes 1
disks
keys 1
rate 10
length 10s
at 100ms stall other for 8s
at 3s stall work for 1800ms
at 6s restart work source
`
	r := Run(Config{Scenario: mustParse(t, "letter", text, Shape{}), Seed: 1})
	checkAllAcked(t, r)
	dead := make(map[uint64]bool)
	readAgain := false
	for _, e := range r.History.All {
		if e.Kind == check.EventLetter {
			dead[e.Record] = true
		}
		readAgain = readAgain || e.Kind == check.EventRead && dead[e.Record]
	}
	if !readAgain {
		t.Errorf("none of %d dead letters was read again", len(dead))
	}
}
