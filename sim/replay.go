package sim

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"weir/node/api"
	"weir/sim/check"
	"weir/sim/draw"
	"weir/sim/load"
)

// checkReplay checks the step replay.
func (p *parser) checkReplay(words []string) error {
	switch {
	case len(words) > 0:
		return fmt.Errorf("replay: %q has no meaning here", words[0])
	case !p.s.Disks:
		return errors.New("replay needs dead letters, which need disks: add a line \"disks\"")
	case slices.ContainsFunc(p.s.Roles, func(r load.Role) bool { return r.Gather != "" }):
		return errors.New("replay cannot be checked where a role merges or keeps an order")
	}
	return nil
}

// replay asks a living node once to replay all dead letters. The run goes on until it has answered, or has ended.
//
// The checks need three scans of the stores: the one before the call finds what the replay must deliver, and those at its start and
// its end find what it may deliver.
func (d *director) replay(i int) {
	up, h := d.cluster.up(), d.cluster.history
	if len(up) == 0 {
		return
	}
	m := up[draw.Mix(d.cluster.seed, uint64(i))%uint64(len(up))]
	l := m.life
	d.cluster.scanLetters()
	h.Add(check.Event{Kind: check.EventReplayAsked, Node: l.id, N: uint64(i)})
	d.cluster.scanLetters()
	d.replays.Add(1)
	m.lives.Go(func() { // ended by the answer or the end of the node; joined by cluster.close
		defer d.replays.Add(-1)
		var last api.Replayed
		err := l.node.ReplayDead(l.ctx, api.Pick{}, func(rs ...api.Replayed) error { last = rs[len(rs)-1]; return nil })
		ended := check.Event{Kind: check.EventReplayEnded, Node: l.id, N: uint64(i)}
		if err != nil {
			ended.Text = err.Error()
		} else if last.Partial || len(last.Silent)+len(last.Notes) > 0 {
			ended.Text = fmt.Sprintf("%+v", last)
		}
		d.cluster.scanLetters()
		h.Add(ended)
	})
}

// scanLetters adds the dead letters that are stored now to the history. Any goroutine may call it. An error fails the run.
func (c *cluster) scanLetters() {
	if err := c.load.ScanLetters(c.disks); err != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.errs = append(c.errs, err)
	}
}

// kept adds the dead letters in the data dirs to the history. All nodes must have ended.
func (c *cluster) kept() error {
	for _, m := range c.members {
		path := filepath.Join(c.disks, m.dir, "dead.db")
		if _, err := os.Stat(path); c.disks == "" || err != nil {
			continue // no node has started there
		}
		if err := c.load.Kept(m.last.id, path); err != nil {
			return fmt.Errorf("read the dead letters of %s: %w", m.name, err)
		}
	}
	return nil
}
