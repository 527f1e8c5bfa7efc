package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"

	"golang.org/x/sync/errgroup"

	"weir/internal/base/exit"
	"weir/internal/base/size"
	"weir/internal/connector/kinds"
	"weir/internal/run/local"
	"weir/internal/run/pipe"
	"weir/node"
	"weir/node/api"
	"weir/node/sink"
	"weir/node/spec"
	"weir/node/tap"
	"weir/topology"
)

// here is a pipeline that runs in this process.
type here struct {
	file    *spec.File
	funcs   node.Funcs
	memory  size.Bytes // of all nodes
	log     slog.Handler
	letter  func(role, reason string, record []byte) // is told of each record that reaches the role lettersRole; nil: there is no such role
	show    func(api.Status)                         // is told how it goes
	input   *pipe.Pieces                             // takes the place of the tap of the file; nil: nothing does
	output  *pipe.Together                           // takes the place of a stdout sink; nil: nothing does
	cluster *cluster                                 // its nodes serve the roles that travel; nil: all runs here
	spreads []*tap.Spread                            // of the taps that were made for a cluster

	allReducers bool // the user has chosen their number, so a cluster must have a node for each
}

// lettersRole is a sink of a pipeline that runs here. It gets the records that the other roles could not handle.
const lettersRole = "failures"

// run runs the pipeline to its end. A role that has several nodes gets them all in this process. The first node serves every role.
// The end of ctx ends it at once, since a part of the result is of no use.
func (h *here) run(ctx context.Context) error {
	if h.cluster != nil {
		return h.runJoined(ctx)
	}
	killed, kill := context.WithCancelCause(context.WithoutCancel(ctx))
	defer kill(nil)
	defer context.AfterFunc(ctx, func() { kill(errors.Join(exit.ErrInterrupted, node.ErrKilled)) })()
	ctx = killed
	nodes := 1
	for _, r := range h.file.Roles {
		nodes = max(nodes, r.Nodes)
	}
	memory := max(int64(h.memory)/int64(nodes), memoryLeast)
	cfg := local.Config(h.file.Pipeline, node.Config{Secret: newSecret(), Memory: memory, Log: slog.New(h.log)})
	first, err := h.node(cfg, 1)
	if err != nil {
		return err
	}
	cfg.Pipelines, cfg.Join = nil, []string{first.Addr()}
	others, end := context.WithCancelCause(context.Background())
	var g errgroup.Group
	started := 1
	err = node.RunToEnd(ctx, first, h.file.Pipeline.Name, local.EndEvery, func(st api.Status) error {
		h.show(st)
		for ; pipelineOf(st, h.file.Pipeline.Name).State != "" && started < nodes; started++ { // not before there is a cluster to join
			cfg.ID = topology.NodeID(fmt.Sprintf("%s-%d", h.file.Pipeline.Name, started+1))
			n, err := h.node(cfg, started+1)
			if err != nil {
				return err
			}
			g.Go(func() error { return n.Run(others) }) // ended by end
		}
		return nil
	})
	end(node.ErrKilled) // nobody is left to whom they could say good-bye
	return errors.Join(err, g.Wait())
}

// clusterRun packs the file for the cluster, and gives the node of cfg the roles that stay here.
func (h *here) clusterRun(cfg node.Config) (*clusterRun, error) {
	shipment, err := node.Pack(h.file)
	if err != nil {
		return nil, err
	}
	cfg.ID = topology.NodeID(h.file.Pipeline.Name)
	cfg, err = h.withRoles(cfg, 1)
	return &clusterRun{pipeline: h.file.Pipeline, shipment: shipment, spreads: h.spreads, config: cfg}, err
}

// memoryLeast is the least memory of a node, in bytes.
const memoryLeast = 1 << 20

// node makes the node of that number, from 1.
func (h *here) node(cfg node.Config, number int) (*node.Node, error) {
	cfg, err := h.withRoles(cfg, number)
	if err != nil {
		return nil, err
	}
	return node.New(cfg)
}

// withRoles gives the node of that number the roles that have so many nodes, and do not travel.
func (h *here) withRoles(cfg node.Config, number int) (node.Config, error) {
	opt := node.AssembleOptions{Node: cfg.ID, DataDir: cfg.DataDir, Log: cfg.Log, Stdin: os.Stdin, Stdout: os.Stdout, Together: h.output != nil}
	opt.Funcs = h.funcs
	if h.cluster == nil {
		opt.Memory = cfg.Memory
		opt.Prune = true
	}
	for _, name := range h.file.Pipeline.Graph.Roles() {
		logged, _ := h.file.Pipeline.Role(name)
		if r := h.file.Roles[name]; r.Nodes < number || travels(logged) || kinds.OfTap(r.Tap).Unserved {
			continue
		}
		if t := h.file.Roles[name].Tap; h.cluster != nil && t != nil {
			size := tap.Size(t)
			if kinds.OfTap(t).Stdin {
				size = tap.Unread(os.Stdin)
			}
			opt.Spread = tap.NewSpread(size)
			h.spreads = append(h.spreads, opt.Spread)
		}
		role, err := node.Assemble(h.file, h.file.Pipeline.Name+"/"+name, opt)
		if err != nil {
			return cfg, err
		}
		if name == lettersRole && h.letter != nil {
			role.Sink = sink.DeadLetters(h.letter)
		}
		if r := h.file.Roles[name]; r.Tap != nil && h.input != nil {
			role.Tap, role.Cut = h.input, nil
		}
		if r := h.file.Roles[name]; kinds.OfSink(r.Sink).Stdout && h.output != nil {
			role.Sink = h.output
		}
		cfg.Roles = append(cfg.Roles, role)
	}
	return cfg, nil
}
