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

// commandRoleName is the name of the role that runs the commands on a cluster.
const commandRoleName = "run"

// clusterDeployment holds what is needed to run a parallel step of `weir pipe` on a cluster. The step becomes a
// pipeline of three roles: a tap (source) and a sink in this process, and between them the commands, which run on the
// cluster's nodes.
type clusterDeployment struct {
	cluster  run.Cluster
	pipeline topology.Pipeline // provides the run's name, its graph and the bundle of shipped files
	roleSpec string            // the encoded commands, from which a node builds the role
}

// prepareDeployment bundles the files that the commands refer to, and those that match patterns, so that they can be
// shipped to the nodes.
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
	f := &spec.File{Pipeline: topology.Pipeline{Name: run.UniquePipelineName(pipelineName), Graph: graph}, Files: patterns, Roles: map[string]spec.Role{
		"input": {Tap: &spec.Tap{Stdin: true}}, commandRoleName: {Sh: strings.Join(texts, "\n")}, "write": {Sink: &spec.Sink{Stdout: true}},
	}}
	if f.Dir, err = os.Getwd(); err != nil {
		return nil, fmt.Errorf("find the current directory: %w", err)
	}
	// Fill in the defaults, and validate the pipeline.
	if err := f.Resolve(); err != nil {
		return nil, err
	}
	// Read and hash the files that the nodes need.
	cluster.Shipment, err = node.Pack(f)
	return &clusterDeployment{cluster: cluster, pipeline: f.Pipeline, roleSpec: pipeSpec.Encode()}, err
}

// runOnCluster runs the step's pipeline on the cluster, until it fails or ctx is done. r is the tap, and w the sink.
func (r *parallelRun) runOnCluster(ctx context.Context, w *orderedWriter) error {
	cluster, packed := r.cfg.deployment.cluster, r.cfg.deployment.pipeline // packed is the pipeline that prepareDeployment has bundled.
	// Spreads lists the limits on block size that the run adapts to the number of workers in the cluster.
	cluster.Spreads = []*tap.Spread{r.blockSizeCap}
	p := topology.Pipeline{Name: packed.Name, Bundle: packed.Bundle, Graph: packed.Graph, RecordMax: max(r.cfg.RecordMax, stream.RecordBytesMax)}
	p.Roles = []topology.Role{
		{Name: "input", Kind: topology.KindTap}, {Name: commandRoleName, Kind: topology.KindGo, Spec: r.cfg.deployment.roleSpec},
		{Name: "write", Kind: topology.KindSink},
	}
	// Qualify the names with the pipeline's. Otherwise these roles would serve every pipeline with a role of the same name.
	localRoles := []node.Role{{Name: p.Name + "/input", Tap: r}, {Name: p.Name + "/write", Sink: w}}
	// Hasty makes an interrupt abort the run, without draining the records in flight.
	err := run.Run(ctx, run.Config{Pipeline: p, Node: node.Config{Roles: localRoles, Memory: r.cfg.Memory, Log: r.cfg.Log}, Hasty: true}, cluster)
	if failed, ok := errors.AsType[*node.FailedError](err); ok { // Strip the role's name, which the user has never seen.
		failed.Pipeline.Reason = strings.TrimPrefix(failed.Pipeline.Reason, "role "+commandRoleName+": ")
	}
	return err
}
