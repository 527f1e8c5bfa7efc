package pipe

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"weir/internal/cmdchain"
	"weir/internal/run"
	"weir/node"
	"weir/node/spec"
	"weir/node/tap"
	"weir/stream"
	"weir/topology"
)

// roleRun is the role that runs the commands on a cluster.
const roleRun = "run"

// shipped is a parallel part, ready for a cluster.
type shipped struct {
	at       run.Cluster
	pipeline topology.Pipeline // It has the name of the run, and the bundle of files.
	spec     string            // It tells a node how to run the commands.
}

// ship packs the files that the commands name, and those of the patterns.
func ship(at run.Cluster, work cmdchain.PipeSpec, patterns []string) (*shipped, error) {
	var texts []string
	for _, command := range work.Commands {
		texts = append(texts, command.Text)
	}
	graph, err := topology.New().From("input").To(roleRun).To("write").Graph()
	if err != nil {
		return nil, err
	}
	f := &spec.File{Pipeline: topology.Pipeline{Name: run.UniquePipelineName(name), Graph: graph}, Files: patterns, Roles: map[string]spec.Role{
		"input": {Tap: &spec.Tap{Stdin: true}}, roleRun: {Sh: strings.Join(texts, "\n")}, "write": {Sink: &spec.Sink{Stdout: true}},
	}}
	if f.Dir, err = os.Getwd(); err != nil {
		return nil, fmt.Errorf("find the current directory: %w", err)
	}
	if err := f.Resolve(); err != nil {
		return nil, err
	}
	at.Shipment, err = node.Pack(f)
	return &shipped{at: at, pipeline: f.Pipeline, spec: work.Encode()}, err
}

// runOnCluster runs a pipeline whose tap and sink are in this process, until it fails or ctx is done.
func (s *segment) runOnCluster(ctx context.Context, w *writer) error {
	at, packed := s.cfg.cluster.at, s.cfg.cluster.pipeline
	at.Spreads = []*tap.Spread{s.spread}
	p := topology.Pipeline{Name: packed.Name, Bundle: packed.Bundle, Graph: packed.Graph, RecordMax: max(s.cfg.RecordMax, stream.RecordBytesMax)}
	p.Roles = []topology.Role{
		{Name: "input", Kind: topology.KindTap}, {Name: roleRun, Kind: topology.KindGo, Spec: s.cfg.cluster.spec}, {Name: "write", Kind: topology.KindSink},
	}
	// Without the pipeline's name, a role would serve each pipeline that has a role of that name.
	here := []node.Role{{Name: p.Name + "/input", Tap: s}, {Name: p.Name + "/write", Sink: w}}
	err := run.Run(ctx, run.Config{Pipeline: p, Node: node.Config{Roles: here, Memory: s.cfg.Memory, Log: s.cfg.Log}, Hasty: true}, at)
	if failed, ok := errors.AsType[*node.FailedError](err); ok { // the user knows of no role
		failed.Pipeline.Reason = strings.TrimPrefix(failed.Pipeline.Reason, "role "+roleRun+": ")
	}
	return err
}
