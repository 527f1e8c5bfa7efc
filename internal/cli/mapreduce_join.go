package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"weir/internal/exit"
	"weir/node"
	"weir/node/api"
	"weir/topology"
)

// joinWait is how long mapreduce looks for its cluster. On a busy machine a node needs some seconds to join.
const joinWait = 10 * time.Second

// addJoin adds the flags that name a cluster.
func (cfg *mapReduceConfig) addJoin(flags *pflag.FlagSet) {
	flags.StringVar(&cfg.Join, "join", "", "run the commands on those nodes of the cluster of `HOST:PORT` that were started with --allow-exec")
	flags.StringVar(&cfg.SecretFile, "secret-file", "", "read the secret of that cluster from `FILE`")
	flags.IntVar(&cfg.SecretFD, "secret-fd", 0, "read the cluster's secret from this descriptor")
	_ = flags.MarkHidden("secret-fd") // fails only for a flag that is not there
}

// findSecret finds the secret of the cluster to join.
func (cfg *mapReduceConfig) findSecret(stderr io.Writer) error {
	given, err := givenSecret(cfg.SecretFD)
	if err != nil || cfg.Join == "" {
		return err
	}
	cfg.secret, err = findSecret(given, cfg.SecretFile, stderr)
	if err == nil && cfg.secret == nil {
		err = exit.Errorf(exit.Usage, "--join needs the secret of the cluster, in %s or with --secret-file", secretEnv)
	}
	return err
}

// runJoined runs the pipeline on a cluster. Nodes with --allow-exec run its commands, and a node in this process all other roles.
func (h *here) runJoined(ctx context.Context) error {
	name := h.file.Pipeline.Name
	n, err := h.node(node.Config{
		ID: topology.NodeID(name), Join: []string{h.join}, JoinWait: joinWait, Secret: h.secret, Listen: ":0", Memory: int64(h.memory), Log: slog.New(h.log),
	}, 1)
	if err != nil {
		return err
	}
	applied := false
	return node.RunToEnd(context.WithoutCancel(ctx), n, name, pollEvery, func(st api.Status) error {
		h.show(st)
		p := pipelineOf(st, name)
		lost := cmp.Or(context.Cause(ctx), reducerLost(st, p))
		// Only a node of the roster reports its process. A roster with this node has all nodes that came before it.
		// Without a quorum nobody admits this node, and Apply says so.
		switch admitted := slices.ContainsFunc(st.Nodes, func(o api.Node) bool { return o.ID == name && o.PID != 0 }); {
		case applied && (lost != nil || p.State == "finished" || p.State == "failed"):
			_, err := n.Remove(context.WithoutCancel(ctx), api.Remove{Name: name})
			return errors.Join(lost, err)
		case applied, !admitted && st.Quorum, st.Leader == "":
			return context.Cause(ctx)
		}
		if err := h.allowed(st); err != nil {
			return err
		}
		_, err := n.Apply(context.WithoutCancel(ctx), api.Revision{Pipeline: h.file.Pipeline}) // else nobody may know that it is to be removed
		applied = err == nil
		return err
	})
}

// reducerLost returns an error if a node has died that had lines for the reduce command. No other node has them.
func reducerLost(st api.Status, p api.Pipeline) error {
	for _, tap := range p.Taps {
		dead := func(n api.Node) bool { return n.ID == tap.Node && (n.State == "dead" || n.State == "left") }
		if tap.Role == "reduce" && !tap.Done && slices.ContainsFunc(st.Nodes, dead) {
			return fmt.Errorf("node %s is gone, and the input of the reduce command with it: run this again", tap.Node)
		}
	}
	return nil
}

// allowed refuses a cluster with too few nodes that run commands.
func (h *here) allowed(st api.Status) error {
	have, need := 0, h.file.Roles["reduce"].Nodes
	for _, n := range st.Nodes {
		if slices.Contains(n.Tags, topology.TagExec) {
			have++
		}
	}
	switch {
	case have == 0:
		return exit.Errorf(exit.Failed, "no node of the cluster runs commands of others: start some with weir start --allow-exec")
	case have < need:
		return exit.Errorf(exit.Failed, "%s of the cluster may run commands, and -j %d with --key needs as many reducers: choose a lower -j",
			plural(uint64(have), "node"), need)
	}
	return nil
}
