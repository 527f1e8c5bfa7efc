package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"weir/internal/base/bytesize"
	"weir/internal/base/terminal"
	"weir/internal/exitcode"
	"weir/internal/run"
	"weir/internal/run/ssh"
	"weir/internal/run/supervisor"
	"weir/node/api"
)

// This file says how `run`, `pipe` and `mapreduce` find other machines.

// joinConfig holds the flags that name the machines.
type joinConfig struct {
	flags      *pflag.FlagSet // of the verb; some of them hold for the hosts' nodes too
	On         []string       // hosts, as ssh takes them
	Join       string         // host:port of nodes of a cluster, separated by commas
	SecretFile string
	SecretFD   int      // 0: the secret comes from the environment or from SecretFile
	Ship       []string // patterns of files that travel beside the programs
}

// addJoin adds the flags.
func (cfg *joinConfig) addJoin(flags *pflag.FlagSet) {
	cfg.flags = flags
	flags.StringSliceVar(&cfg.On, "on", nil, "run the work on these `HOSTS`, separated by commas; they need nothing but ssh")
	flags.StringVar(&cfg.Join, "join", "", "run the work on those nodes of the cluster of `HOST:PORT` that were started with --allow-exec")
	flags.StringVar(&cfg.SecretFile, "secret-file", "", "read the secret of that cluster from `FILE`")
	flags.IntVar(&cfg.SecretFD, "secret-fd", 0, "read the cluster's secret from this descriptor")
	_ = flags.MarkHidden("secret-fd") // fails only for a flag that is not there
}

// addShip adds the flag of the verbs that have no pipeline file, and so no key files.
func (cfg *joinConfig) addShip(flags *pflag.FlagSet) {
	flags.StringArrayVar(&cfg.Ship, "file", nil, "also send the files that match `PATTERN` to the other machines; may be given several times")
}

// elsewhere returns the flag that has other machines do the work, or "" if this process does it all.
func (cfg joinConfig) elsewhere() string {
	if cfg.Join != "" {
		return "--join"
	}
	if len(cfg.On) > 0 {
		return "--on"
	}
	return ""
}

// onCluster calls do with the cluster that the flags name, or with nil if they name none.
func (cfg joinConfig) onCluster(ctx context.Context, stderr io.Writer, do func(*run.Cluster) error) error {
	given, err := givenSecret(cfg.SecretFD) // also without a cluster, so that no program finds it
	if err != nil {
		return err
	}
	if cfg.elsewhere() == "" {
		return do(nil)
	}
	c := &run.Cluster{Say: func(sentence string) { fmt.Fprintf(stderr, "weir: %s\n", terminal.Sanitize(sentence)) }}
	c.Sick = func(n api.SickNode) { c.Say(sickSummary(n, "")) }
	if len(cfg.On) > 0 {
		return cfg.onHosts(ctx, stderr, c, do)
	}
	secret, err := findSecret(given, cfg.SecretFile, stderr)
	if err != nil {
		return err
	}
	if secret == nil {
		return exitcode.Errorf(exitcode.Usage, "--join needs the secret of the cluster, in %s or with --secret-file", secretEnv)
	}
	c.Seeds, c.Secret = strings.Split(cfg.Join, ","), secret
	return do(c)
}

// onHosts starts nodes on the hosts, calls do with their cluster, and ends them.
func (cfg joinConfig) onHosts(ctx context.Context, stderr io.Writer, c *run.Cluster, do func(*run.Cluster) error) error {
	if cfg.Join != "" {
		return exitcode.Errorf(exitcode.Usage, "--on makes a cluster, and --join uses one that runs: leave one of both out")
	}
	c.Secret = newSecret()
	var err error
	c.Hosts, err = ssh.Start(ctx, ssh.Config{
		Hosts: cfg.On, Secret: c.Secret, Warn: c.Say, Log: func(text string) { fmt.Fprintln(stderr, terminal.Sanitize(text)) },
		Memory:   int64(*cfg.flags.Lookup("memory").Value.(*bytesize.Bytes)),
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
	return &cobra.Command{Use: ssh.Subcommand + " [hash]", Hidden: true, RunE: verb(func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			hash, err := ssh.ExecutableHash()
			fmt.Fprintln(cmd.OutOrStdout(), hash)
			return err
		}
		ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGTERM, syscall.SIGHUP)
		defer stop()
		_ = ssh.Serve(ctx, os.Stdin, os.Stdout) // the caller has been told
		supervisor.KillDescendantsAndExit(exitcode.OK)
		return nil
	})}
}
