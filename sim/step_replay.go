package sim

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"weir/node/api"
	"weir/sim/internal/check"
	"weir/sim/internal/load"
)

// validateReplay checks that the scenario step "replay" has no arguments, and that the scenario supports it.
func (p *scenarioParser) validateReplay(words []string) error {
	switch {
	case len(words) > 0:
		return fmt.Errorf("replay: %q has no meaning here", words[0])
	case !p.s.Disks:
		return errors.New("replay needs dead letters, which need disks: add a line \"disks\"")
	case slices.ContainsFunc(p.s.Roles, func(r load.Role) bool { return r.Assembly != "" }): // a role merges branches or keeps records in order
		return errors.New("replay cannot be checked where a role merges or keeps an order")
	}
	return nil
}

// startReplay executes step i of the scenario, which is a "replay". It asks a random running node, once, to send all dead
// letters to their roles again, as "weir dead replay --all" does. The run does not end until the node has responded or
// exited. At least one node must be running.
//
// New dead letters may appear at any time, so the checkers need to know which ones existed when. startReplay therefore
// scans the dead-letter stores three times. The first scan precedes the request's event in the history, and the checkers
// require a replay of all that it finds. The other scans follow that event and the response. For the dead letters that
// only they find, a replay is allowed but not required.
func (d *scenarioDriver) startReplay(i int, st scenarioStep) {
	running, h := d.cluster.runningMembers(), d.cluster.history
	// Pick one of the simulated machines, which this package calls members, by a hash of the seed and the step.
	machine := running[st.randomBits(d.cluster.seed)%uint64(len(running))]
	process := machine.current // the node process that runs on the machine
	d.cluster.scanDeadLetters()
	h.Add(check.Event{Kind: check.EventReplayAsked, Node: process.id, N: uint64(i)})
	d.cluster.scanDeadLetters()
	d.activeReplays.Add(1)
	machine.goroutines.Go(func() { // returns when the node responds or exits; simCluster.close waits for it
		defer d.activeReplays.Add(-1)
		var last api.Replayed
		// The empty Pick selects all dead letters. The callback receives progress reports, of which the last one counts.
		err := process.node.ReplayDead(process.ctx, api.Pick{}, func(rs ...api.Replayed) error { last = rs[len(rs)-1]; return nil })
		ended := check.Event{Kind: check.EventReplayEnded, Node: process.id, N: uint64(i)}
		if err != nil {
			ended.Text = err.Error()
			// The replay is incomplete if a node has failed (Partial) or not responded (Silent), or if some dead letters were
			// skipped, for the reasons in Notes.
		} else if last.Partial || len(last.Silent)+len(last.Notes) > 0 {
			ended.Text = fmt.Sprintf("%+v", last)
		}
		d.cluster.scanDeadLetters()
		h.Add(ended)
	})
}

// scanDeadLetters adds the dead letters that are currently stored to the history. An error fails the run. Any goroutine
// may call it.
func (c *simCluster) scanDeadLetters() {
	if err := c.workload.ScanLetters(c.dataRoot); err != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.errs = append(c.errs, err)
	}
}

// recordFinalDeadLetters adds the dead letters in the data directories to the history. All nodes must have exited.
func (c *simCluster) recordFinalDeadLetters() error {
	for _, m := range c.members {
		path := filepath.Join(c.dataRoot, m.dirName, "dead.db")
		if _, err := os.Stat(path); c.dataRoot == "" || err != nil {
			continue // the member has no dead-letter store
		}
		// Kept reads the store, and adds an event for each dead letter. The events name the machine's last node process.
		if err := c.workload.Kept(m.latest.id, path); err != nil {
			return fmt.Errorf("read the dead letters of %s: %w", m.name, err)
		}
	}
	return nil
}
