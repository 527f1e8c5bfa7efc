package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"weir/node"
	"weir/node/api"
	"weir/sim/check"
	"weir/sim/load"
	"weir/topology"
)

// omitted reads the role of the step omit, and marks it as optional.
func (p *parser) omitted(words []string) ([]string, error) {
	if len(words) != 1 {
		return nil, errors.New("want: omit ROLE")
	}
	s, name := &p.s, words[0]
	i := slices.IndexFunc(s.Roles, func(r load.Role) bool { return r.Name == name })
	if i < 0 {
		return nil, unknown("role", name, s.Graph.Roles()...)
	}
	r := &s.Roles[i]
	switch {
	case r.Gather != "" || len(s.Graph.In(name)) != 1 || len(s.Graph.Out(name)) != 1 || s.workload().Pipeline().MergeOf(name) == "":
		return nil, fmt.Errorf("omit %s: want a role in a branch of a merge, with one role before it and one behind it", name)
	case r.Poisons+r.Hangs+r.Kills+r.Pairs+r.Drops > 0:
		return nil, fmt.Errorf("omit %s: the role must give one record for each: take away poisons, hangs, kills, pairs and drops", name)
	}
	r.Optional = true
	if err := s.workload().CheckOptional(); err != nil {
		return nil, fmt.Errorf("omit %s: %w", name, err)
	}
	return words, nil
}

// omit has the cluster change to a graph without a role. The run counts as disturbed until undo asks for the role again.
func (d *director) omit(st step) (undo func() error) {
	change := func(kind check.EventKind, omitted bool) {
		d.cluster.history.Add(check.Event{Kind: kind, Text: st.text})
		d.omitted[st.act.roles[0]] = omitted
		p := d.cluster.load.Without(d.omitted)
		d.request(verbOmit, command{call: func(n *node.Node) error { return apply(n, p) }})
	}
	change(check.EventFaultBegin, true)
	return func() error {
		change(check.EventFaultEnd, false)
		return nil
	}
}

// apply does what weir apply does.
func apply(n *node.Node, p topology.Pipeline) error {
	plan, err := n.Plan(context.Background(), api.Revision{Pipeline: p})
	if err == nil {
		_, err = n.Apply(context.Background(), api.Revision{Pipeline: p, Version: plan.Version})
	}
	return err
}
