package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"

	"github.com/spf13/cobra"

	"weir/internal/base/exit"
	"weir/internal/base/size"
	"weir/internal/base/terminal"
	"weir/internal/base/wait"
	"weir/internal/run/ssh"
	"weir/internal/run/supervisor"
	"weir/topology"
)

// onHosts starts nodes on the hosts, calls do with their cluster, and ends them.
func (cfg joinConfig) onHosts(ctx context.Context, stderr io.Writer, do func(*cluster) error) error {
	if cfg.Join != "" {
		return exit.Errorf(exit.Usage, "--on makes a cluster, and --join uses one that runs: leave one of both out")
	}
	line := func(text string) { fmt.Fprintln(stderr, terminal.Printable(text)) }
	c := &cluster{secret: newSecret(), say: func(sentence string) { line("weir: " + sentence) }}
	var err error
	c.hosts, err = ssh.Start(ctx, ssh.Config{
		Hosts: cfg.On, Secret: c.secret, Warn: c.say, Log: line,
		Memory:   int64(*cfg.flags.Lookup("memory").Value.(*size.Bytes)),
		LogLevel: *cfg.flags.Lookup("log-level").Value.(logLevel).Level,
	})
	if err != nil {
		return err
	}
	c.seeds = []string{c.hosts.Addr()}
	err = do(c)
	return cmp.Or(err, c.hosts.Close(ctx))
}

// awaitHosts waits until a host of --on is in the cluster, and fits the pipeline to the hosts. They stand for machines with every
// tag, as this one does in a local run. A role that reads its whole input cannot take in nodes later, so it waits a while for all that
// it asks for, and then does with fewer.
func (r *clusterRun) awaitHosts(ctx context.Context) error {
	if r.cluster.hosts == nil {
		return nil
	}
	// A broken host that works alone looks like a broken program, and ends the run. So most hosts get a while to come.
	want := r.cluster.hosts.Size()/2 + 1
	for _, role := range r.pipeline.Roles {
		if travels(role) && role.Kind == topology.KindWhole {
			want = max(want, role.Nodes)
		}
	}
	for {
		ids, more := r.cluster.hosts.Nodes()
		roster := r.node.View().Roster
		known := !slices.ContainsFunc(ids, func(id topology.NodeID) bool { return !slices.Contains(roster, id) })
		if known && (len(ids) >= want || len(ids) > 0 && !more) {
			r.pipeline.Roles = slices.Clone(r.pipeline.Roles)
			for i, role := range r.pipeline.Roles {
				r.pipeline.Roles[i].Needs, r.pipeline.Roles[i].Nodes = nil, min(role.Nodes, len(ids))
			}
			return nil
		}
		if err := cmp.Or(wait.Sleep(ctx, admitEvery), r.cluster.hosts.Err()); err != nil {
			return err
		}
	}
}

// hostsLost returns an error if the run has hosts of --on, and none is left.
func (r *clusterRun) hostsLost() error {
	if r.cluster.hosts == nil {
		return nil
	}
	return r.cluster.hosts.Err()
}

// newOnNode is what --on starts on each host.
func newOnNode() *cobra.Command {
	return &cobra.Command{Use: ssh.Verb + " [hash]", Hidden: true, RunE: verb(func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			hash, err := ssh.Hash()
			fmt.Fprintln(cmd.OutOrStdout(), hash)
			return err
		}
		ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGTERM, syscall.SIGHUP)
		defer stop()
		_ = ssh.Serve(ctx, os.Stdin, os.Stdout) // the caller has been told
		supervisor.ExitWithAll(exit.OK)
		return nil
	})}
}
