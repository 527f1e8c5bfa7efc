package pipe

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"weir/internal/assemble/cmdchain"
	"weir/internal/connector/kinds"
	"weir/internal/connector/text"
	"weir/internal/pipefile"
	"weir/internal/run"
	"weir/internal/run/runmonitor"
	"weir/internal/specfile"
	"weir/node"
	"weir/stream"
	"weir/topology"
)

// commandRoleName is the name of the role that runs the commands on a cluster.
const commandRoleName = "run"

// clusterDeployment holds what is needed to run a parallel step of `weir pipe` on a cluster. Such a step is a part of the
// user's shell pipeline whose commands can run on many blocks of lines concurrently. It becomes a weir pipeline of three
// roles: a tap and a sink in this process, and between them the commands, which run on the cluster's nodes.
type clusterDeployment struct {
	cluster  run.Cluster
	pipeline topology.Pipeline // provides the run's name, its graph and the bundle of shipped files
	roleSpec string            // the encoded commands, from which a node builds the role
}

// prepareDeployment bundles the files that must be shipped to the nodes: those that the commands in pipeSpec refer to,
// and any others that match the given glob patterns.
func prepareDeployment(cluster run.Cluster, pipeSpec cmdchain.PipeSpec, patterns []string) (*clusterDeployment, error) {
	var texts []string
	for _, command := range pipeSpec.Commands {
		texts = append(texts, command.Text)
	}
	graph, err := topology.New().From("input").To(commandRoleName).To("write").Graph()
	if err != nil {
		return nil, err
	}
	// Describe the step as a pipeline file, only so that the code for such files can find what has to be shipped.
	f := &specfile.File{Pipeline: topology.Pipeline{Name: run.UniquePipelineName(pipelineName), Graph: graph}, Files: patterns, Roles: map[string]pipefile.Role{
		"input": {Tap: &kinds.Tap{Stdin: true}}, commandRoleName: {Sh: strings.Join(texts, "\n")}, "write": {Sink: &kinds.Sink{Stdout: true}},
	}}
	if f.Dir, err = os.Getwd(); err != nil {
		return nil, fmt.Errorf("find the current directory: %w", err)
	}
	// Fill in the defaults, and validate the pipeline.
	if err := f.Resolve(); err != nil {
		return nil, err
	}
	// Read and hash the files that the nodes need. The resulting bundle is called a Shipment.
	cluster.Shipment, err = node.Pack(f)
	return &clusterDeployment{cluster: cluster, pipeline: f.Pipeline, roleSpec: pipeSpec.Encode()}, err
}

// runOnCluster runs the step's pipeline on the cluster, until it fails or ctx is done. r serves as the tap, which splits
// the step's input into blocks. w is the sink, which writes their outputs.
func (r *parallelRun) runOnCluster(ctx context.Context, w *orderedWriter) error {
	cluster, prepared := r.cfg.deployment.cluster, r.cfg.deployment.pipeline
	// A Spread is a limit on the block size. The run keeps adjusting it, so that all workers of the cluster get blocks.
	cluster.Spreads = []*text.BlockSizeLimiter{r.blockSizeCap}
	cluster.PollsHosts = true
	p := topology.Pipeline{Name: prepared.Name, Bundle: prepared.Bundle, Graph: prepared.Graph, RecordMax: max(r.cfg.RecordMax, stream.RecordBytesMax)}
	p.Roles = []topology.Role{
		// The middle role is declared as a handler written in Go, because that handler is what starts the commands.
		{Name: "input", Kind: topology.KindTap}, {Name: commandRoleName, Kind: topology.KindGo, Spec: r.cfg.deployment.roleSpec},
		{Name: "write", Kind: topology.KindSink},
	}
	// Qualify the names with the pipeline's. Otherwise these roles would serve every pipeline with a role of the same name.
	localRoles := []node.Role{{Name: p.Name + "/input", Tap: r}, {Name: p.Name + "/write", Sink: w}}
	// Hasty makes an interrupt abort the run, without draining the records in flight.
	err := run.Run(ctx, run.Config{Pipeline: p, Node: node.Config{Roles: localRoles, Memory: r.cfg.Memory, Log: r.cfg.Log}, Hasty: true}, cluster)
	if failed, ok := errors.AsType[*runmonitor.FailedError](err); ok { // Strip the role's name, which the user has never seen.
		failed.Pipeline.Reason = strings.TrimPrefix(failed.Pipeline.Reason, "role "+commandRoleName+": ")
	}
	return err
}
