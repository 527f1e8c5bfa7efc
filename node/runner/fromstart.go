package runner

import (
	"context"
	"fmt"
	"slices"

	"weir/consensus"
	"weir/internal/base/wait"
	"weir/internal/connector"
)

// ForgetOutput is this node's part of weir apply --from-start, and only weir itself calls it. It waits until the roles of a removed
// pipeline have ended. Then the taps and sinks of the given roles take back what they have outside the data directory.
// It returns what they say of that.
func (rn *Runner) ForgetOutput(ctx context.Context, pipeline string, roles []string) (said []string, _ error) {
	for rn.serves(pipeline) {
		if err := wait.Sleep(ctx, retryMin); err != nil {
			return nil, fmt.Errorf("pipeline %s has not ended: %w", pipeline, err)
		}
	}
	for _, name := range roles {
		i := slices.IndexFunc(rn.Roles, func(c Role) bool { return c.Name == name || c.Name == pipeline+"/"+name })
		if i < 0 {
			continue
		}
		end, ok := rn.Roles[i].Sink.(connector.StateClearer)
		if !ok {
			end, ok = rn.Roles[i].Tap.(connector.StateClearer)
		}
		inUse := func(p consensus.Pipeline) bool {
			r, has := p.Whole().Role(name)
			return has && rn.configured(p, r) == i
		}
		switch {
		case !ok:
		case slices.ContainsFunc(rn.Consensus.State().Pipelines, inUse):
			return said, fmt.Errorf("role %s is at work for a pipeline, so its output stays", name)
		default:
			if err := end.ClearState(ctx, func(sentence string) { said = append(said, "role "+name+" "+sentence) }); err != nil {
				return said, fmt.Errorf("role %s: %w", name, err)
			}
		}
	}
	return said, nil
}

// serves reports whether this node knows a pipeline, or a role of it has yet to end.
func (rn *Runner) serves(pipeline string) bool {
	_, known := rn.Consensus.State().Pipeline(pipeline)
	return known || slices.ContainsFunc(rn.all(), func(rr *roleRun) bool {
		select {
		case <-rr.ended:
			return false
		default:
			return rr.key.Pipeline == pipeline
		}
	})
}
