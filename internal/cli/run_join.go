package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"weir/internal/base/exit"
	"weir/internal/base/terminal"
	"weir/internal/run/ssh"
	"weir/node"
	"weir/topology"
)

// This file says how `run`, `pipe` and `mapreduce` find other machines. run_cluster.go runs a pipeline on them.

// joinWait is how long a verb looks for its cluster. On a busy machine a node needs some seconds to join.
const joinWait = 10 * time.Second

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

// cluster is how nodes in this process reach the nodes that do the work. Several goroutines may use it.
type cluster struct {
	seeds  []string
	secret []byte
	hosts  *ssh.Fleet            // of --on; nil: the cluster is not ours
	say    func(sentence string) // tells the user something that does not end the run
}

// onCluster calls do with the cluster that the flags name, or with nil if they name none.
func (cfg joinConfig) onCluster(ctx context.Context, stderr io.Writer, do func(*cluster) error) error {
	given, err := givenSecret(cfg.SecretFD) // also without a cluster, so that no program finds it
	if err != nil {
		return err
	}
	if cfg.elsewhere() == "" {
		return do(nil)
	}
	if len(cfg.On) > 0 {
		return cfg.onHosts(ctx, stderr, do)
	}
	secret, err := findSecret(given, cfg.SecretFile, stderr)
	if err != nil {
		return err
	}
	if secret == nil {
		return exit.Errorf(exit.Usage, "--join needs the secret of the cluster, in %s or with --secret-file", secretEnv)
	}
	say := func(sentence string) { fmt.Fprintf(stderr, "weir: %s\n", terminal.Printable(sentence)) }
	return do(&cluster{seeds: strings.Split(cfg.Join, ","), secret: secret, say: say})
}

// node makes a node of the cluster in this process. `pipe` makes one for each of its parallel parts.
func (c *cluster) node(id string, cfg node.Config) (*node.Node, error) {
	cfg.ID, cfg.Join, cfg.JoinWait, cfg.Secret, cfg.Listen = topology.NodeID(id), c.seeds, joinWait, c.secret, ":0"
	cfg.Tags = []string{topology.TagCaller}
	return node.New(cfg)
}
