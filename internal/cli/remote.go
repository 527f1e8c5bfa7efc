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
	"weir/internal/failure/exitcode"
	"weir/internal/run"
	"weir/internal/run/ssh"
	"weir/internal/run/supervisor"
	"weir/node/api"
)

// remoteFlags holds the flags with which "weir run", "weir pipe" and "weir mapreduce" move their work to other machines.
// There are two alternatives: --join uses a cluster that is already running, and --on starts a temporary cluster over ssh.
type remoteFlags struct {
	flags      *pflag.FlagSet // all flags of the subcommand; --memory and --log-level also apply to the ssh hosts
	On         []string       // ssh destinations
	Join       string         // comma-separated host:port addresses of cluster nodes
	SecretFile string
	SecretFD   int      // 0 means that the secret comes from the environment or from SecretFile
	Ship       []string // glob patterns of additional files to send along with the programs
	// inheritedSecret, unless nil, replaces takeInheritedSecret for a command that reaches its cluster more than once.
	inheritedSecret func() (string, error)
}

// addRemoteFlags adds --on, --join and the flags for the cluster's secret.
func (rf *remoteFlags) addRemoteFlags(flags *pflag.FlagSet) {
	rf.flags = flags
	flags.StringSliceVar(&rf.On, "on", nil, "run the work on these `HOSTS`, separated by commas; they need only ssh access, and 4/HOST uses four cores")
	flags.StringVar(&rf.Join, "join", "", "run the work on the nodes of the cluster at `HOST:PORT` that were started with --allow-exec")
	flags.StringVar(&rf.SecretFile, "secret-file", "", "read the secret of that cluster from `FILE`")
	flags.IntVar(&rf.SecretFD, "secret-fd", 0, "read the cluster's secret from this descriptor")
	_ = flags.MarkHidden("secret-fd") // fails only for an unknown flag
}

// addShipFlag adds --file. It is for the subcommands that have no pipeline file, and so cannot list files under the
// `files` key.
func (rf *remoteFlags) addShipFlag(flags *pflag.FlagSet) {
	flags.StringArrayVar(&rf.Ship, "file", nil, "also send the files that match `PATTERN` to the other machines; may be given several times")
}

// remoteFlagName returns "--join" or "--on" if that flag is set, and "" if all work runs in this process.
func (rf remoteFlags) remoteFlagName() string {
	if rf.Join != "" {
		return "--join"
	}
	if len(rf.On) > 0 {
		return "--on"
	}
	return ""
}

// withCluster calls fn with the cluster that the flags select, or with nil if the work runs in this process.
func (rf remoteFlags) withCluster(ctx context.Context, stderr io.Writer, fn func(*run.Cluster) error) error {
	// Consume the secret that was passed in the environment or on a descriptor. Do so even without a cluster, so that no
	// program inherits it.
	if rf.inheritedSecret == nil {
		rf.inheritedSecret = func() (string, error) { return takeInheritedSecret(rf.SecretFD) }
	}
	inherited, err := rf.inheritedSecret()
	if err != nil {
		return err
	}
	if rf.remoteFlagName() == "" {
		return fn(nil)
	}
	// The run calls Say to print a message for the user. When it ends, it calls OnUnhealthy once for each node that was
	// unhealthy.
	c := &run.Cluster{Say: func(msg string) { fmt.Fprintf(stderr, "weir: %s\n", terminal.Sanitize(msg)) }}
	c.OnUnhealthy = func(n api.SickNode) { c.Say(formatUnhealthyNode(n, "")) }
	if len(rf.On) > 0 {
		return rf.withSSHCluster(ctx, stderr, c, fn)
	}
	secret, err := loadSecret(inherited, rf.SecretFile, stderr)
	if err != nil {
		return err
	}
	if secret == nil {
		return exitcode.Errorf(exitcode.Usage, "--join needs the secret of the cluster, in %s or with --secret-file", secretEnv)
	}
	c.Seeds, c.Secret = strings.Split(rf.Join, ","), secret // Seeds are the addresses through which to join.
	return fn(c)
}

// withSSHCluster starts a node on each host of --on, calls fn with the resulting cluster, and then stops the nodes.
func (rf remoteFlags) withSSHCluster(ctx context.Context, stderr io.Writer, c *run.Cluster, fn func(*run.Cluster) error) error {
	if rf.Join != "" {
		return exitcode.Errorf(exitcode.Usage, "--on creates a cluster, but --join uses an existing one: remove one of them")
	}
	c.Secret = newSecret()
	var err error
	c.Hosts, err = ssh.Start(ctx, ssh.Config{
		Hosts: rf.On, Secret: c.Secret, Warn: c.Say, Log: func(text string) { fmt.Fprintln(stderr, terminal.Sanitize(text)) },
		Memory:   int64(*rf.flags.Lookup("memory").Value.(*bytesize.Bytes)),
		LogLevel: *rf.flags.Lookup("log-level").Value.(logLevelFlag).Level,
	})
	if err != nil {
		return err
	}
	c.Seeds = []string{c.Hosts.Addr()}
	err = fn(c)
	closeErr := c.Hosts.Close(ctx)
	return cmp.Or(err, closeErr)
}

// newSSHNodeCommand returns the hidden subcommand that --on runs on each host. It runs a node that is controlled through
// stdin and stdout. With an argument, it instead prints the hash of this binary, by which a host's cached copy of weir is
// identified.
func newSSHNodeCommand() *cobra.Command {
	return &cobra.Command{Use: ssh.Subcommand + " [hash]", Hidden: true, RunE: wrapRunE(func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			hash, err := ssh.ExecutableHash()
			fmt.Fprintln(cmd.OutOrStdout(), hash)
			return err
		}
		ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGTERM, syscall.SIGHUP)
		defer stop()
		_ = ssh.Serve(ctx, os.Stdin, os.Stdout) // Serve has sent any error to the other end.
		supervisor.KillDescendantsAndExit(exitcode.OK)
		return nil
	})}
}
