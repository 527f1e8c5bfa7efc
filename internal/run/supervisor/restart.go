package supervisor

import (
	"fmt"
	"path/filepath"
	"syscall"

	"weir/internal/base/tempdir"
	"weir/internal/failure/exitcode"
	"weir/internal/plan"
	"weir/internal/state/cachestore"
)

// This file restarts the nodes of aggregates under `weir up`. No other node can take over from such a node, because it
// alone has the partial results for its keys. So if an aggregate has several nodes, each gets a data directory, and a
// node that is killed is restarted from that directory.

// maxRestarts limits how often one node is restarted. A node that the kernel kills for its memory use would otherwise
// be restarted forever.
const maxRestarts = 10

// isMultiNodeAggregate reports whether a role is an aggregate with more than one node.
func (s *Supervisor) isMultiNodeAggregate(role string) bool {
	// An aggregate runs as two roles: the declared one computes partial results, and a generated one adds them up.
	// StateOwner returns the generated role for an aggregate, and the given role in any other case.
	return s.Plan.StateOwner(role) != role && s.Plan.File().Roles[role].Nodes > 1
}

// dataDirArgs returns the flags that tell a node what to persist, and where. If the run has no data directory, the nodes
// of a multi-node aggregate get a temporary one for their partial results.
func (s *Supervisor) dataDirArgs(n plan.LocalNode) []string {
	if s.DataDir != "" {
		// All nodes share one directory for the response cache, which the flag --answers-dir names.
		return []string{"--data-dir", filepath.Join(s.DataDir, n.ID), "--answers-dir", cachestore.DirPath(s.DataDir)}
	}
	args := []string{"--dead-letters=false"} // Without a data directory, dead letters cannot be stored.
	if !s.isMultiNodeAggregate(n.Role) || s.isStopping() {
		return args
	}
	if s.tempDir == "" {
		var err error
		if s.tempDir, err = tempdir.Make(); err != nil {
			s.stop(exitcode.Errorf(exitcode.Disk, "make a directory for partial sums: %w", err))
		}
	}
	return append(args, "--data-dir", filepath.Join(s.tempDir, n.ID))
}

// restartNode restarts the node whose process has exited. The run fails instead if the process was not killed by a
// signal, has been restarted too often, or exited during a drain. exitStatus says for the user how the process ended,
// and exitStatusAndError adds the fatal error that the node logged, if any.
func (s *Supervisor) restartNode(process *nodeProcess, exitStatus, exitStatusAndError string) {
	starts := 0
	// s.children has every process that was ever started, including those that have exited.
	for _, child := range s.children {
		if child.ID == process.ID {
			starts++
		}
	}
	status, _ := process.cmd.ProcessState.Sys().(syscall.WaitStatus)
	if !status.Signaled() || starts > maxRestarts || s.drain.started {
		s.stop(fmt.Errorf("node %s has partial sums of role %s, and %s", process.ID, process.Role, exitStatusAndError))
		return
	}
	s.Console.PrintLine(fmt.Sprintf("weir: node %s %s; it starts again with its partial sums", process.ID, exitStatus))
	s.startNode(process.LocalNode)
}
