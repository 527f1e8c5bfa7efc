package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"weir/node"
	"weir/node/api"
	"weir/sim/internal/check"
	"weir/sim/internal/load"
	"weir/topology"
)

// parseOmit parses the argument of "omit ROLE" in a scenario script. Each such line of a script is called a step, which
// is unrelated to the built-in steps of a pipeline.
//
// "omit" tests graph changes under load. It takes a role out of one of the branches between a fork and a merge, and
// restores it when the step ends. parseOmit marks the role as optional, which means that the graph must be valid both
// with and without it.
func (p *scenarioParser) parseOmit(words []string) ([]string, error) {
	if len(words) != 1 {
		return nil, errors.New("expected: omit ROLE")
	}
	s, name := &p.s, words[0] // p.s is the scenario that is being parsed.
	i := slices.IndexFunc(s.Roles, func(r load.Role) bool { return r.Name == name })
	if i < 0 {
		return nil, unknownWordError("role", name, s.Graph.Roles()...)
	}
	r := &s.Roles[i]
	switch {
	// The role must not itself merge or order records, so its Assembly must be empty. It must have one edge in and one edge
	// out, and lie on a branch of a merge, whose name MergeOf returns. validationWorkload builds a temporary copy of the
	// scenario's pipeline, so that its graph can be examined.
	case r.Assembly != "" || len(s.Graph.In(name)) != 1 || len(s.Graph.Out(name)) != 1 || s.validationWorkload().Pipeline().MergeOf(name) == "":
		return nil, fmt.Errorf("omit %s: expected a role in a branch of a merge, with one role before it and one after it", name)
	// The role must emit exactly one output for each record. These fields are the fractions of records for which it always
	// fails (Poisons), blocks (Hangs), crashes its node (Kills), emits two outputs (Pairs), or emits none (Drops).
	case r.Poisons+r.Hangs+r.Kills+r.Pairs+r.Drops > 0:
		return nil, fmt.Errorf("omit %s: the role must give one record for each: remove poisons, hangs, kills, pairs and drops", name)
	}
	r.Optional = true
	if err := s.validationWorkload().CheckOptional(); err != nil {
		return nil, fmt.Errorf("omit %s: %w", name, err)
	}
	return words, nil
}

// startOmit asks the cluster to switch to a graph without the step's role. The run's history records this as a fault,
// which lasts until undo asks for the role to be restored.
func (d *scenarioDriver) startOmit(step scenarioStep) (undo func() error) {
	setOmitted := func(kind check.EventKind, omitted bool) {
		d.cluster.history.Add(check.Event{Kind: kind, Text: step.text})
		d.omitted[step.action.roles[0]] = omitted
		p := d.cluster.workload.Without(d.omitted)
		d.submitCommand(verbOmit, adminCommand{call: func(n *node.Node) error { return applyPipeline(n, p) }}) // verbOmit is the keyword "omit"
	}
	setOmitted(check.EventFaultBegin, true)
	return func() error {
		setOmitted(check.EventFaultEnd, false)
		return nil
	}
}

// applyPipeline replaces the running pipeline through the node n, as "weir apply" does.
func applyPipeline(n *node.Node, p topology.Pipeline) error {
	// As "weir plan" does, request a preview of the change first. The preview has the pipeline's current version, and Apply
	// succeeds only if the pipeline still has the version that it is given.
	plan, err := n.Plan(context.Background(), api.Revision{Pipeline: p})
	if err == nil {
		_, err = n.Apply(context.Background(), api.Revision{Pipeline: p, Version: plan.Version})
	}
	return err
}
