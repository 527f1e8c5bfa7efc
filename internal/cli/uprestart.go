package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// No other node can take the place of a node of an aggregate: it alone has the partial sums of its keys. So where a role has several,
// up gives each a directory, and starts one again that is killed.

// restartsMax is how often up starts one node again. A node that the system kills for its memory would be killed for ever.
const restartsMax = 10

// keepsSums reports whether a role is an aggregate of several nodes.
func (f *fleet) keepsSums(role string) bool {
	return f.spec.Total(role) != "" && f.spec.Roles[role].Nodes > 1
}

// makeSpare makes a temporary directory for such nodes, if the run has no data dir. The caller removes f.spare.
func (f *fleet) makeSpare() (err error) {
	if f.cfg.DataDir != "" || !slices.ContainsFunc(f.plan, func(n plannedNode) bool { return f.keepsSums(n.Role) }) {
		return nil
	}
	if f.spare, err = os.MkdirTemp("", "weir-up-"); err != nil {
		return &exitError{exitDisk, fmt.Errorf("make a directory for partial sums: %w", err)}
	}
	return nil
}

// dirArgs are the flags that say what a node keeps, and where.
func (f *fleet) dirArgs(n plannedNode) []string {
	if f.cfg.DataDir != "" {
		return []string{"--data-dir", filepath.Join(f.cfg.DataDir, n.ID)}
	}
	args := []string{"--dead-letters=false"} // there is no place for one
	if f.keepsSums(n.Role) {
		args = append(args, "--data-dir", filepath.Join(f.spare, n.ID))
	}
	return args
}

// restart starts the node of a child again that has ended as how says. If it has ended by itself, or too often, the run fails.
func (f *fleet) restart(c *child, how string) {
	starts := 0
	for _, o := range f.children {
		if o.ID == c.ID {
			starts++
		}
	}
	status, _ := c.cmd.ProcessState.Sys().(syscall.WaitStatus)
	if !status.Signaled() || starts > restartsMax || f.draining {
		if c.reason != "" {
			how += ": " + c.reason
		}
		f.stop(fmt.Errorf("node %s has partial sums of role %s, and %s", c.ID, c.Role, how))
		return
	}
	f.con.line(fmt.Sprintf("weir: node %s %s; it starts again with its partial sums", c.ID, how))
	if err := f.start(c.plannedNode, f.join); err != nil {
		f.stop(err)
	}
}
