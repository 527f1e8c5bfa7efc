package sim

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"weir/sim/check"
	"weir/sim/draw"
)

// stopMax is how long the nodes of a run that has finished may take to stop: weir up kills them after that.
const stopMax = 3 * time.Second

// checkRerun checks the step rerun.
func (p *parser) checkRerun(words []string) error {
	switch {
	case len(words) > 0:
		return fmt.Errorf("rerun: %q has no meaning here", words[0])
	case !p.s.Disks:
		return errors.New("rerun needs the data dirs of the first run: add a line \"disks\"")
	}
	return nil
}

// reruns reports whether the scenario has a second run.
func (s *Scenario) reruns() bool {
	return slices.ContainsFunc(s.steps, func(st step) bool { return st.act.verb == verbRerun })
}

// rerun ends the input of this run. When all of it has been acked for a while, all nodes end, and the next run begins.
func (d *director) rerun(i int, st step) {
	if d.ending {
		d.show(st, ": the last run has not ended yet", true)
		return
	}
	d.ending = true
	d.cluster.load.EndInput()
	row, unacked := d.show(st, "", false), d.net.Now()
	var look func() error
	look = func() error {
		now := d.net.Now()
		if !d.cluster.load.Settled() || d.replays.Load() > 0 {
			unacked = now
		}
		switch {
		case d.over:
		case now-unacked > check.DeliveryMax:
			d.nextRun(row, draw.Mix(d.cluster.seed, uint64(i))%2 == 0)
		default:
			d.plan(now+settleEvery, look)
		}
		return nil
	}
	d.plan(unacked, look)
}

// nextRun stops or kills all nodes, lets the inputs grow, and starts the nodes again.
func (d *director) nextRun(row int, gently bool) {
	c, pause := d.cluster, restartPause
	members := c.up()
	for _, m := range members {
		if gently {
			c.drain(m)
			pause = stopMax
		} else {
			c.kill(m)
		}
	}
	everyone := slices.Clone(c.members)
	for _, m := range everyone {
		m.lost++
	}
	d.healed = d.net.Now()
	d.plan(d.net.Now()+pause, func() error {
		for _, m := range everyone {
			c.forceStop(m)
			if m.lost--; m.due && !slices.Contains(members, m) {
				members = append(members, m)
			}
		}
		c.load.Append()
		d.ending, d.timeline.Faults[row].To = false, d.net.Now()
		d.bringAllBack(members)
		return nil
	})
}
