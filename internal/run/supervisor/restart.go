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

// No other node can take the place of a node of an aggregate: it alone has the partial sums of its keys. So where a role has several,
// up gives each a directory, and starts one again that is killed.

// restartsMax is how often up starts one node again. A node that the system kills for its memory would be killed for ever.
const restartsMax = 10

// keepsSums reports whether a role is an aggregate of several nodes.
func (f *Supervisor) keepsSums(role string) bool {
	return f.Plan.StateOwner(role) != role && f.Plan.File().Roles[role].Nodes > 1
}

// dirArgs are the flags that say what a node keeps, and where. Without a data dir, partial sums go to a temporary one.
func (f *Supervisor) dirArgs(n plan.LocalNode) []string {
	if f.DataDir != "" {
		return []string{"--data-dir", filepath.Join(f.DataDir, n.ID), "--answers-dir", cachestore.DirPath(f.DataDir)}
	}
	args := []string{"--dead-letters=false"} // there is no place for one
	if !f.keepsSums(n.Role) || f.stopping() {
		return args
	}
	if f.spare == "" {
		var err error
		if f.spare, err = os.MkdirTemp("", "weir-up-"); err != nil {
			f.stop(exitcode.Errorf(exitcode.Disk, "make a directory for partial sums: %w", err))
		}
	}
	return append(args, "--data-dir", filepath.Join(f.spare, n.ID))
}

// restart starts the node of a child again that has ended as how says. If it has ended by itself, or too often, the run fails.
func (f *Supervisor) restart(c *child, how, why string) {
	starts := 0
	for _, o := range f.children {
		if o.ID == c.ID {
			starts++
		}
	}
	status, _ := c.cmd.ProcessState.Sys().(syscall.WaitStatus)
	if !status.Signaled() || starts > restartsMax || f.drain.begun {
		f.stop(fmt.Errorf("node %s has partial sums of role %s, and %s", c.ID, c.Role, why))
		return
	}
	f.Console.PrintLine(fmt.Sprintf("weir: node %s %s; it starts again with its partial sums", c.ID, how))
	f.start(c.LocalNode)
}
