package sim

import (
	"context"
	"path"
	"slices"
	"time"

	"weir/node"
	"weir/sim/check"
	"weir/sim/draw"
)

// askEvery is how often a run looks for the answer to a call, and makes a refused call again.
const askEvery = 100 * time.Millisecond

// command is something that a user asks of the cluster.
type command struct {
	call func(*node.Node) error
	at   *member // the one to ask; nil = any
	done func()  // is told that the cluster has carried it out; may be nil
}

// request is the commands about one subject, of which only the newest counts. The director calls any living node, as a user would, until
// one answers that it is done, or the run is over.
type request struct {
	subject       string
	wanted, asked *command   // the newest one, and that of the last call
	calls         uint64     // so far
	answer        chan error // of the last call; nil = no call is under way
}

// request has a command carried out.
func (d *director) request(subject string, c command) {
	if r := d.requests[subject]; r != nil { // an earlier one is not done yet
		r.wanted = &c
		return
	}
	d.requests[subject] = &request{subject: subject, wanted: &c}
	d.pursue(d.requests[subject])
}

// pursue calls a node again and again until the request is done.
func (d *director) pursue(r *request) {
	if d.over {
		return
	}
	select {
	case err := <-r.answer:
		r.answer = nil
		if err == nil && r.asked == r.wanted {
			delete(d.requests, r.subject)
			if r.asked.done != nil {
				r.asked.done()
			}
			return
		}
	default:
	}
	up := slices.DeleteFunc(d.cluster.up(), func(m *member) bool { return r.wanted.at != nil && m != r.wanted.at })
	if r.answer == nil && len(up) > 0 {
		r.calls++
		r.asked, r.answer = r.wanted, make(chan error, 1) // nobody may wait for the answer
		m := up[draw.Mix(draw.Mix(d.cluster.seed, draw.Hash(r.subject)), r.calls)%uint64(len(up))]
		call, answer, n := r.asked.call, r.answer, m.life.node
		m.lives.Go(func() { answer <- call(n) }) // ended by the node's time limit for such a call; joined by cluster.close
	}
	d.plan(d.net.Now()+askEvery, func() error { d.pursue(r); return nil })
}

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
	if role == "" && paused {
		d.paused = true
	} else if role == "" {
		c.done = func() { d.paused = false }
	}
	d.request(target, c)
}
