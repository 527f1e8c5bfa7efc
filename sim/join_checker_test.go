package sim

import (
	"context"
	"slices"
	"testing"

	"weir/internal/tier"
	"weir/node"
	"weir/sim/internal/check"
	"weir/stream"
)

// plantStuckNewcomer makes the node work-2 accept records and never finish them.
func plantStuckNewcomer(m *member, c *node.Config) {
	if m.name == "work-2" {
		c.Roles[0].Handler = stream.Each(func(ctx context.Context, _ stream.Record, _ stream.Emitter) error {
			<-ctx.Done()
			return ctx.Err()
		})
	}
}

func TestAddedNodeMustNotStopTheFlow(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const text = "role work nodes 1\nrole sink nodes 1\nbare 0\nkeys 8\nrate 5\nlength 18s\nat 3s add 1 work\n"
	for _, c := range []struct {
		name, fault string
		plant       func(*member, *node.Config)
		checks      uint64
		violations  int
	}{
		{name: "healthy", checks: 1},
		{name: "some keys stall", plant: plantStuckNewcomer, checks: 1, violations: 1},
		{name: "another fault stops the flow", fault: "at 4s stall sink"},
	} {
		r := Run(Config{Scenario: mustParse(t, c.name, text+c.fault, Shape{}), Seed: 1, injectBug: c.plant})
		got := r.Properties[slices.IndexFunc(r.Properties, func(p check.Property) bool { return p.Rule == "I31" })]
		if got.Checks != c.checks || got.Violations != c.violations {
			t.Errorf("%s: %+v, want %d checks and %d violations", c.name, got, c.checks, c.violations)
		}
	}
}
