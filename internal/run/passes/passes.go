// Package passes lets a run on a cluster outlive the nodes of its whole roles. Such a node has the only copy of its input, and the taps
// have had their acks for it. So when it is lost, the caller runs the pipeline again from its start, as a further pass.
//
//	tap ──> map ──┬──> whole role ──> held in $TMPDIR ──after the last pass──> sink
//	              └──> sink, at once; a further pass brings the same IDs, and these are dropped
//
// The package decides, and keeps taps and sinks from one pass to the next. Its caller applies and removes the pipelines. It starts no
// goroutine that outlasts a call.
package passes

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"weir/node"
	"weir/node/api"
	"weir/node/spec"
	"weir/topology"
)

const (
	// passesMax is how often a pipeline runs at most. A program that kills its nodes must not take a large cluster with it.
	passesMax = 10
	// goneFor is how long a node must be away to count as lost. On a busy machine one is taken for dead, and comes back with its input.
	goneFor = 3 * time.Second
)

// Run is the passes of one run. One goroutine calls its methods, except Stop.
type Run struct {
	first topology.Pipeline
	input *input
	never error  // why there can be no further pass; nil: there can
	gen   uint64 // of what the taps read in every pass
	pass  int    // the number of the present one, from 1
	sinks []*keeper
	since time.Time // from when each status has shown a loss; zero: the last one has not

	stopped chan struct{}
	stop    func()
}

// New looks at the input of f, which nothing may have read yet. It returns nil if f has no whole role.
func New(f *spec.File, stdin *os.File) *Run {
	if !slices.ContainsFunc(f.Pipeline.Roles, func(r topology.Role) bool { return r.Kind == topology.KindWhole }) {
		return nil
	}
	r := &Run{first: f.Pipeline, gen: rand.Uint64() | 1, pass: 1, stopped: make(chan struct{})}
	r.stop = sync.OnceFunc(func() { close(r.stopped) })
	if r.never = repeatable(f); r.never == nil {
		r.input, r.never = lookAt(f, stdin)
	}
	return r
}

// repeatable returns an error if the roles of f would write something twice in a further pass.
func repeatable(f *spec.File) error {
	for _, role := range f.Pipeline.Roles {
		switch r := f.Roles[role.Name]; {
		case r.Every > 0:
			return fmt.Errorf("role %s has every, so its periods cannot be computed again", role.Name)
		case r.Sink != nil && f.Pipeline.BehindLossy(role.Name):
			return fmt.Errorf("sink %s is downstream of a lossy edge, so it would get its records twice", role.Name)
		}
	}
	return nil
}

// Keep returns the roles of the caller's node, made to last through all passes.
func (r *Run) Keep(roles []node.Role) []node.Role {
	if r == nil || r.never != nil {
		return roles
	}
	roles = slices.Clone(roles)
	for i, role := range roles {
		switch name := strings.TrimPrefix(role.Name, r.first.Name+"/"); {
		case role.Tap == nil && role.Sink != nil:
			k := newKeeper(r, name, role)
			r.sinks = append(r.sinks, k)
			roles[i].Sink, roles[i].Adopt = k.in(r.first.Name), k.adopt
		case name == r.input.stdinRole:
			roles[i].Adopt = r.input.rewind(role)
		case role.Sink == nil && role.Tap != nil:
			roles[i].Generation = r.gen
		}
	}
	return roles
}

// Loss says that a pass cannot finish.
type Loss struct {
	what string
	st   api.Status
}

func (l *Loss) Error() string { return l.what }

// tookInput reports whether a pipeline has failed because a node of a whole role left, or started again without its files.
func tookInput(role, reason string) bool {
	why, ours := strings.CutPrefix(reason, "role "+role+": ")
	left := strings.HasPrefix(why, "node ") && strings.Contains(why, " has left with its input")
	return ours && (left || strings.HasPrefix(why, "the input that this node had is lost"))
}

// Check returns a *Loss if the status shows that p, the present pass, has lost the input of a whole role. It also does so if the role waits
// for more nodes than are left, and a further pass can do with fewer.
func (r *Run) Check(p topology.Pipeline, st api.Status) error {
	i := slices.IndexFunc(st.Pipelines, func(now api.Pipeline) bool { return now.Name == p.Name })
	if r == nil || i < 0 {
		return nil
	}
	now := st.Pipelines[i]
	lost := r.lossOf(p, now, st)
	switch {
	case lost == nil || now.State == "failed" || now.State == "finished":
	case r.since.IsZero():
		r.since = time.Now()
		return nil
	case time.Since(r.since) < goneFor:
		return nil
	}
	r.since = time.Time{}
	return lost
}

// lossOf is Check for one status, in which p is now.
func (r *Run) lossOf(p topology.Pipeline, now api.Pipeline, st api.Status) error {
	for _, role := range p.Roles {
		if role.Kind != topology.KindWhole {
			continue
		}
		if now.State == "failed" {
			if tookInput(role.Name, now.Reason) {
				return &Loss{fmt.Sprintf("a node has left or restarted, and the input of role %s is gone with it", role.Name), st}
			}
			continue
		}
		claims := 0
		for _, t := range now.Taps {
			if t.Role != role.Name || t.Claim == 0 {
				continue
			}
			claims++
			// A node may have reported its end and died before the log had that. Whole roles downstream then wait for it.
			unlogged := now.State == "waiting" && strings.Contains(now.Reason, t.Partition+" of role "+t.Role+" waits for node ")
			if gone(st, t.Node) && (!t.Done || unlogged) {
				return &Loss{fmt.Sprintf("node %s is gone, and the input of role %s with it", t.Node, role.Name), st}
			}
		}
		if left := living(p, role.Name, st); claims < role.Nodes && left > 0 && left < role.Nodes && r.never == nil && p.Owner != "" {
			return &Loss{fmt.Sprintf("role %s has %d of its %d nodes", role.Name, left, role.Nodes), st}
		}
	}
	return nil
}

func gone(st api.Status, id string) bool {
	return !slices.ContainsFunc(st.Nodes, func(n api.Node) bool { return n.ID == id && n.State != "dead" && n.State != "left" })
}

// living counts the nodes that can take a share of a role.
func living(p topology.Pipeline, role string, st api.Status) (count int) {
	for _, n := range st.Nodes {
		if (n.State == "alive" || n.State == "suspect") && p.ServedBy(topology.Node{ID: topology.NodeID(n.ID), Roles: n.Roles, Tags: n.Tags}, role) {
			count++
		}
	}
	return count
}

// Next returns the pass that follows p. Each whole role has as many nodes as are left for it. The error says in one sentence what was lost,
// and why there is no further pass.
func (r *Run) Next(p topology.Pipeline, lost *Loss) (topology.Pipeline, error) {
	why := r.never
	switch {
	case why != nil:
	case p.Owner == "":
		why = errors.New("the cluster has nodes of an older release, so it cannot be computed again")
	case r.pass == passesMax:
		why = fmt.Errorf("the run has been started %d times, so its programs may be what ends the nodes", passesMax)
	default:
		why = r.input.unchanged()
	}
	if why != nil {
		return p, fmt.Errorf("%v; %w: run this again", lost, why)
	}
	r.pass++
	p.Name, p.Roles = topology.PassName(p.Name, r.pass), slices.Clone(p.Roles)
	for i, role := range p.Roles {
		if first, _ := r.first.Role(role.Name); role.Kind == topology.KindWhole {
			p.Roles[i].Nodes = max(min(first.Nodes, living(p, role.Name, lost.st)), 1)
		}
	}
	return p, nil
}

// Stop says that no further pass follows. Until then the end of a pass does not interrupt a write to a sink, since the next pass could not
// know how much of it was written.
func (r *Run) Stop() {
	if r != nil {
		r.stop()
	}
}

// Close closes the sinks, and drops what is still held. Call it when the node has ended.
func (r *Run) Close() (err error) {
	if r == nil {
		return nil
	}
	for _, k := range r.sinks {
		k.held.drop()
		err = errors.Join(err, k.role.Sink.Close())
	}
	return err
}
