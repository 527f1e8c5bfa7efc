package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"weir/internal/base/exit"
	"weir/internal/base/size"
	"weir/internal/base/terminal"
	"weir/internal/run"
	"weir/internal/run/ssh"
	"weir/internal/run/supervisor"
)

// onHosts starts nodes on the hosts, calls do with their cluster, and ends them.
func (cfg joinConfig) onHosts(ctx context.Context, stderr io.Writer, c *run.Cluster, do func(*run.Cluster) error) error {
	if cfg.Join != "" {
		return exit.Errorf(exit.Usage, "--on makes a cluster, and --join uses one that runs: leave one of both out")
	}
	c.Secret = newSecret()
	var err error
	c.Hosts, err = ssh.Start(ctx, ssh.Config{
		Hosts: cfg.On, Secret: c.Secret, Warn: c.Say, Log: func(text string) { fmt.Fprintln(stderr, terminal.Printable(text)) },
		Memory:   int64(*cfg.flags.Lookup("memory").Value.(*size.Bytes)),
		LogLevel: *cfg.flags.Lookup("log-level").Value.(logLevel).Level,
	})
	if err != nil {
		return err
	}
	c.Seeds = []string{c.Hosts.Addr()}
	err = do(c)
	return cmp.Or(err, c.Hosts.Close(ctx))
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
