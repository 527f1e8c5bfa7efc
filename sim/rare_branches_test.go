package sim

import (
	"testing"

	"weir/internal/tier"
)

// Each of these scenarios was written to reach some rarely taken code branches, and must always reach them.
func TestScenariosReachRareBranches(t *testing.T) {
	tier.In(t, tier.Soak)
	for name, wanted := range map[string][]string{
		"full-windows":  {"a window has no room for another chunk", "chunks are packed"},
		"disk-full":     {"a sink waits for its store"},
		"poison-record": {"a sink looks for the record that it refuses"},
		"killer-record": {"a suspect goes through quarantine", "a record is condemned"},
		"hung-worker":   {"a handler misses its deadline"},
		"broken-node":   {nodeEjectedBranch},
		"zombie":        {"a shared partition is not read without a leader", "a sink drops what it had"},
		"source-reset":  {"a partition begins again"},
		"source-dies":   {"a partition is read on"},
		"whole":         {"a partition is read on", "a record waits until its slot has moved"},
		"restarts":      {"a later start of a peer connects", "a heartbeat finds that a peer has started anew"},
	} {
		r := Run(Config{Scenario: mustBuiltin(t, name), Seed: 1})
		checkHeld(t, r)
		for _, b := range wanted {
			if r.History.Reached()[b] == 0 {
				t.Errorf("%s did not reach: %s", name, b)
			}
		}
	}
}
