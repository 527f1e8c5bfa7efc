package runner

import (
	"context"
	"fmt"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/internal/roleconfig"
)

// exitPollInterval is how often ResetOutput checks whether the roles have exited.
const exitPollInterval = 100 * time.Millisecond

// ResetOutput deletes the earlier output of a pipeline on this node, for weir apply --from-start. That command removes
// the pipeline first, so ResetOutput waits until the pipeline's roles have exited. It then has the taps and sinks of
// the given roles delete what they have stored outside the data directory, and returns their messages for the user.
// The sinks in keepOutput rename their files instead of deleting them.
func (rn *Runner) ResetOutput(ctx context.Context, pipeline string, roles, keepOutput []string) (messages []string, _ error) {
	for rn.hasPipeline(pipeline) {
		if err := wait.Sleep(ctx, exitPollInterval); err != nil {
			return nil, fmt.Errorf("pipeline %s has not ended: %w", pipeline, err)
		}
	}
	for _, name := range roles {
		// A node's configuration names a role either as ROLE, for any pipeline, or as PIPELINE/ROLE.
		i := slices.IndexFunc(rn.Roles, func(c roleconfig.Role) bool { return c.Name == name || c.Name == pipeline+"/"+name })
		if i < 0 {
			continue
		}
		clearer, canClear := rn.Roles[i].Sink.(connector.StateClearer)
		if !canClear {
			clearer, canClear = rn.Roles[i].Tap.(connector.StateClearer)
		}
		// Another pipeline may use the same configured role, rn.Roles[i], in which case its output must stay. inUse reports
		// whether pipeline p does.
		inUse := func(p state.Pipeline) bool {
			r, has := p.WithDraining().Role(name)
			return has && rn.configuredIndex(p, r) == i
		}
		switch {
		case !canClear:
		case slices.ContainsFunc(rn.Consensus.State().Pipelines, inUse):
			return messages, fmt.Errorf("role %s is in use by a pipeline, so its output is kept", name)
		default:
			report := func(msg string) { messages = append(messages, "role "+name+" "+msg) }
			if err := connector.ResetState(ctx, clearer, slices.Contains(keepOutput, name), report); err != nil {
				return messages, fmt.Errorf("role %s: %w", name, err)
			}
		}
	}
	return messages, nil
}

// hasPipeline reports whether the pipeline is still in this node's cluster state, or one of its roles has yet to exit.
func (rn *Runner) hasPipeline(pipeline string) bool {
	_, known := rn.Consensus.State().Pipeline(pipeline)
	return known || slices.ContainsFunc(rn.allRoles(), func(rr *roleRunner) bool {
		return rr.key.Pipeline == pipeline && !wait.Poll(rr.exited)
	})
}

// EndInput tells a role with state that its input has ended, so that it emits what it holds. It returns how many of the
// role's partitions on this node have had their entire output acked, and a counter that changes with each ack.
func (rn *Runner) EndInput(key roleconfig.Key) (finished int, progress uint64) {
	rr := rn.findRole(key)
	if rr == nil || rr.state == nil || rr.ctx.Err() != nil || !wait.Poll(rr.ready) {
		return 0, 0
	}
	progress = rr.finishedRecords()
	return rr.tap.EndInput(), progress
}
