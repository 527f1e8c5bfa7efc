package sim

import (
	"fmt"
	"slices"
	"testing"

	"weir/internal/tier"
	"weir/sim/internal/check"
)

// No process stays free while a record waits (I37), with nodes that join late, with long and uneven calls, and with batches.
func TestNoProcessIdlesWhileRecordsWait(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	// Each scenario takes the rate, the initial nodes, and those that are added. rate is per node.
	scenarios := map[string]struct {
		text   string
		rate   int
		isLate bool
	}{
		"late nodes":        {"role work nodes %[2]d capacity 128 procs 2 takes 10s\nat 6s add %[3]d work", 1, true},
		"long calls":        {"role work nodes %[2]d capacity 128 procs 2 takes 5s", 1, false},
		"long uneven calls": {"role work nodes %[2]d capacity 128 procs 2 takes 10s varies 4", 1, false},
		"uneven calls":      {"role work nodes %[2]d capacity 128 procs 2 takes 150ms varies 100", 8, false},
		"batches":           {"role work nodes %[2]d capacity 64 procs 2 batch 16 takes 5s", 12, false},
		"late with batches": {"role work nodes %[2]d capacity 64 procs 2 batch 16 takes 10s\nat 6s add %[3]d work", 8, true},
	}
	for name, c := range scenarios {
		for _, nodes := range []int{4, 50} {
			t.Run(fmt.Sprintf("%s on %d", name, nodes), func(t *testing.T) {
				initial := nodes
				if c.isLate {
					initial = 1
				}
				text := fmt.Sprintf("rate %[1]d\nlength 8s\n"+c.text, c.rate*nodes, initial, nodes-initial)
				r := Run(Config{Scenario: mustParse(t, name, text, Shape{}), Seed: 1})
				checkHeld(t, r)
				if !slices.ContainsFunc(r.Properties, func(p check.Property) bool { return p.Rule == "I37" && p.Checks > 0 }) {
					t.Error("I37 was not checked")
				}
			})
		}
	}
}
