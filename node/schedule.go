package node

import (
	"context"
	"fmt"
	"strings"
	"time"

	"weir/consensus"
	"weir/internal/base/wait"
	"weir/internal/run/again"
	"weir/node/orchestrator"
	"weir/node/spec"
	"weir/stream"
	"weir/topology"
)

// gossipLook is how often a node looks whether gossip has told the releases of all others.
const gossipLook = 50 * time.Millisecond

// checkScheduled refuses a role at the start of its node that would fail a run, perhaps at night.
func checkScheduled(f *spec.File, role string, opt AssembleOptions) error {
	name := strings.TrimPrefix(role, f.Pipeline.Name+"/")
	if f.Pipeline.Schedule.Reads() && opt.DataDir == "" && (f.Roles[name].Mode == topology.KindWhole || f.Total(name) != "") {
		return fmt.Errorf("role %s keeps its input from run to run of the schedule, so its node needs --data-dir", name)
	}
	return again.CheckSchedule(f)
}

// awaitRelease returns when a pipeline may be proposed. It refuses what an older node would ignore, such as a schedule.
func (n *Node) awaitRelease(ctx context.Context, p topology.Pipeline) error {
	for since := time.Now(); orchestrator.NewFeature(p) != ""; {
		s, members := n.consensus.State(), n.gossip.Members()
		self, _ := s.Node(n.self.ID)
		_, exists := s.Pipeline(p.Name)
		switch err := orchestrator.CheckRelease(p, s, members); {
		case self.Boot != n.self.Boot: // A saved State may lack nodes.
			since = time.Now()
		case err == nil || exists:
			return nil
		case !orchestrator.AllKnow(consensus.RulesKnown, s, members, true) && time.Since(since) > releaseWait:
			return &stream.ConfigError{Err: err}
		}
		if err := wait.Sleep(ctx, gossipLook); err != nil {
			return err
		}
	}
	return nil
}
