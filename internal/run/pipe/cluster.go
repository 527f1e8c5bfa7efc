package pipe

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"weir/internal/chain"
	"weir/internal/run"
	"weir/node"
	"weir/node/spec"
	"weir/node/tap"
	"weir/topology"
)

// onCluster returns what runs a parallel part on a cluster. It packs the files that the commands name, and those of the patterns.
func onCluster(at run.Cluster, work chain.Work, patterns []string, cfg node.Config) (Cluster, error) {
	var texts []string
	for _, command := range work.Commands {
		texts = append(texts, command.Text)
	}
	graph, err := topology.New().From("input").To(RoleRun).To("output").Graph()
	if err != nil {
		return nil, err
	}
	f := &spec.File{Pipeline: topology.Pipeline{Name: run.Name(name), Graph: graph}, Files: patterns, Roles: map[string]spec.Role{
		"input": {Tap: &spec.Tap{Stdin: true}}, RoleRun: {Sh: strings.Join(texts, "\n")}, "output": {Sink: &spec.Sink{Stdout: true}},
	}}
	if f.Dir, err = os.Getwd(); err != nil {
		return nil, fmt.Errorf("find the current directory: %w", err)
	}
	if err := f.Resolve(); err != nil {
		return nil, err
	}
	at.Shipment, err = node.Pack(f)
	return func(ctx context.Context, p topology.Pipeline, here []node.Role, spread *tap.Spread) error {
		p.Name, p.Bundle, cfg.Roles = f.Pipeline.Name, f.Pipeline.Bundle, here
		p.Roles[slices.IndexFunc(p.Roles, func(r topology.Role) bool { return r.Name == RoleRun })].Spec = work.Spec()
		for i, r := range here {
			here[i].Name = p.Name + "/" + r.Name // else it would serve each pipeline that has a role of that name
		}
		at.Spreads = []*tap.Spread{spread}
		err := run.Run(ctx, run.Config{Pipeline: p, Node: cfg, Hasty: true}, at)
		if failed, ok := errors.AsType[*node.FailedError](err); ok { // the user knows of no role
			failed.Pipeline.Reason = strings.TrimPrefix(failed.Pipeline.Reason, "role "+RoleRun+": ")
		}
		return err
	}, err
}
