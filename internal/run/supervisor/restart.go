package supervisor

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"weir/internal/exitcode"
	"weir/internal/plan"
	"weir/internal/responsecache/cachestore"
)

// This file restarts the nodes of aggregates under `weir up`. No other node can take over from such a node, because it
// alone has the partial results for its keys. So if an aggregate has several nodes, each gets a data directory, and a
// node that is killed is restarted from that directory.

// maxRestarts limits how often one node is restarted. A node that the kernel kills for its memory use would otherwise
// be restarted forever.
const maxRestarts = 10

// isMultiNodeAggregate reports whether a role is an aggregate with more than one node.
func (s *Supervisor) isMultiNodeAggregate(role string) bool {
	// StateOwner differs from the role only for an aggregate, whose state is held by a generated second role.
	return s.Plan.StateOwner(role) != role && s.Plan.File().Roles[role].Nodes > 1
}

// dataDirArgs returns the flags that tell a node what to persist, and where. If the run has no data directory, the nodes
// of a multi-node aggregate get a temporary one for their partial results.
func (s *Supervisor) dataDirArgs(n plan.LocalNode) []string {
	if s.DataDir != "" {
		// --answers-dir is the directory of the response cache.
		return []string{"--data-dir", filepath.Join(s.DataDir, n.ID), "--answers-dir", cachestore.DirPath(s.DataDir)}
	}
	args := []string{"--dead-letters=false"} // There is nowhere to store them.
	if !s.isMultiNodeAggregate(n.Role) || s.isStopping() {
		return args
	}
	if s.tempDir == "" {
		var err error
		if s.tempDir, err = os.MkdirTemp("", "weir-up-"); err != nil {
			s.stop(exitcode.Errorf(exitcode.Disk, "make a directory for partial sums: %w", err))
		}
	}
	return append(args, "--data-dir", filepath.Join(s.tempDir, n.ID))
}

// restartNode restarts the node whose process c has exited. The run fails instead if the process was not killed by a
// signal, has been restarted too often, or exited during a drain. exitSummary and exitDetail describe the exit in
// messages.
func (s *Supervisor) restartNode(c *nodeProcess, exitSummary, exitDetail string) {
	starts := 0
	for _, o := range s.children {
		if o.ID == c.ID {
			starts++
		}
	}
	status, _ := c.cmd.ProcessState.Sys().(syscall.WaitStatus)
	if !status.Signaled() || starts > maxRestarts || s.drain.started {
		s.stop(fmt.Errorf("node %s has partial sums of role %s, and %s", c.ID, c.Role, exitDetail))
		return
	}
	s.Console.PrintLine(fmt.Sprintf("weir: node %s %s; it starts again with its partial sums", c.ID, exitSummary))
	s.startNode(c.LocalNode)
}
