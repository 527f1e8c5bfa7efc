package sim

import (
	"context"
	"path"

	"weir/node"
	"weir/sim/check"
)

// pause requests a pause of roles, or of the whole pipeline. The run counts as disturbed from this request to the
// request to resume. The cluster must then resume in time.
func (d *director) pause(st step) (undo func() error) {
	roles := st.act.roles
	if len(roles) == 0 {
		roles = []string{""}
	}
	request := func(kind check.EventKind, paused bool) {
		for _, role := range roles {
			d.cluster.history.Add(check.Event{Kind: kind, Text: role})
			d.requestPause(role, paused)
		}
	}
	request(check.EventPauseAsked, true)
	return func() error {
		request(check.EventResumed, false)
		return nil
	}
}

// requestPause has a role paused or resumed; "" = the whole pipeline.
func (d *director) requestPause(role string, paused bool) {
	target := path.Join(d.cluster.pipeline.Name, role)
	c := command{call: func(n *node.Node) error { return n.Pause(context.Background(), target, paused) }}
	if paused {
		c.done = func() { d.cluster.history.Add(check.Event{Kind: check.EventPaused, Text: role}) }
	}
	d.request(target, c)
}
