package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/spf13/cobra"

	"weir/internal/assemble"
	"weir/internal/base/bytesize"
	"weir/internal/base/platform"
	"weir/internal/cluster/logbuffer"
	"weir/internal/failure/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/internal/run/supervisor"
	"weir/internal/ship"
	"weir/node"
	"weir/node/api"
	"weir/topology"
)

const (
	defaultVoters = 3 // tolerates the loss of one voter
	maxVoters     = 5 // more would slow elections down without adding safety

	defaultNodeMemory bytesize.Bytes = 64 << 20 // for records in flight

	// maxCapacity limits --capacity, the records that a role processes concurrently. It equals the limit in pipeline files.
	maxCapacity = 4096
)

// startConfig holds the flags and arguments of "weir start". Some are only for "weir up", which runs a cluster on one
// machine, and executes "weir start" as a child process for each node. Any other node is called standalone.
type startConfig struct {
	// Node holds the flags that go to the node as they are. buildNode derives its other fields.
	Node node.Config

	ID         string
	File       string
	Set        map[string]string // the variables of --set
	Roles      []string
	Program    []string // the command line after --, which implements the only role
	Capacity   int
	Relay      bool
	AwaitApply bool // if the file is incompatible with the cluster's pipeline, keep running and wait for "weir apply"
	Memory     bytesize.Bytes
	ShipCache  bytesize.Bytes // the disk space for cached shipped files
	Funcs      node.Funcs     // the Go functions that roles with the key `go` can run, by name
	LogLevel   slog.Level
	// HelloFD is the descriptor to which a child of "weir up" writes its hello, a line that gives the parent the child's
	// address or its startup error. HelloFD is 0 in a standalone node, so the code tests it to tell the two apart.
	HelloFD  int
	SecretFD int // 0 means that the secret comes from the environment or from SecretFile
	Together int // how many nodes "weir up" starts together; 0 in a standalone node

	MaxDead         *uint64  // the --max-dead of "weir up", or nil
	TapLimit        int64    // the --limit of "weir up", or 0
	AllowDuplicates bool     // the --allow-duplicates of "weir up"
	HeldSinks       []string // the sinks whose output "weir up" publishes itself
	WithoutDefaults []string // the IDs of the defaults that "weir up" withholds from an unfinished run
	RecordsInFlight bool     // an earlier run of "weir up" has left records in flight

	// serviceManager is the notification socket of the service manager, such as systemd. It is empty if there is none.
	serviceManager platform.ServiceManager
	// stopForIncompatibleFile stops the node because its file is incompatible with the cluster's pipeline. If it is nil,
	// the node keeps running.
	stopForIncompatibleFile func(reason error)
}

// newStartCommand returns "weir start", which runs one node until it is stopped. Users and service managers start
// standalone, long-running nodes with it. "weir up" starts its children with it too, and passes hidden flags.
func newStartCommand(funcs node.Funcs) *cobra.Command {
	cfg := startConfig{Funcs: funcs, Memory: defaultNodeMemory, ShipCache: ship.DefaultCacheBytes, LogLevel: slog.LevelInfo}
	cmd := &cobra.Command{
		Use:   "start [--role ROLE]... [--file FILE] [--join HOST:PORT]... [-- PROGRAM ARG...]",
		Short: "Run one node of a cluster of machines",
		Long: `start runs one node until it is stopped. Nodes that share a secret form a cluster. --role names the roles that the
node serves; they are defined by --file, or by the program after --. A node without a role can still vote.

Settings such as mode, output, attempts and rate come from the cluster's pipeline. If the node's file has a
different mode, output, under or ok, the node does not run that role, and weir status reports it.

If a tap or a sink of the node's file cannot continue the cluster's pipeline, start exits 78 and names the edit. With
--await-apply the node stays up without that role, so that you can run weir apply --from-start.

Without --join the node creates a new cluster. If it has no secret either, it generates one and prints the command
for adding nodes. With --join it waits until one of the given nodes belongs to a cluster. The secret comes from
WEIR_SECRET or --secret-file.

With --join and --expect N, the nodes form a cluster by themselves as soon as N of them see each other and none knows
a cluster. N must be more than half of the nodes that start together. Later the flag has no effect.

On SIGTERM or Ctrl-C the node finishes the records in flight and leaves. A second signal stops it immediately. Under
systemd with Type=notify, the node reports that it is ready as soon as its API responds, even without a quorum.`,
		Example: `  weir start --role numbers --role out --file sums.yaml
  WEIR_SECRET=... weir start --join 10.0.0.1:7411 --role double -- awk '{ print 2 * $1 }'
  WEIR_SECRET=... weir start --join 10.0.0.1:7411
  WEIR_SECRET=... weir start --join a:7411,b:7411,c:7411 --expect 3 --data-dir /var/lib/weir`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && cmd.ArgsLenAtDash() != 0 {
				return fmt.Errorf("unexpected argument %q: %s", args[0], startArgumentHint(args[0]))
			}
			return nil
		},
	}
	cfg.addFlags(cmd)
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		cfg.Program, cfg.serviceManager = args, platform.TakeServiceManager()
		if cmd.Flags().Changed("expect") && cfg.Node.Expect == 0 {
			return exitcode.Errorf(exitcode.Usage, "--expect 0: give the number of nodes that form the cluster, or leave it out")
		}
		if err := cfg.validate(); err != nil {
			return exitcode.Wrap(exitcode.Usage, err)
		}
		var running atomic.Pointer[node.Node]
		// The first signal cancels ctx, which makes the node drain. A child of "weir up" leaves Ctrl-C to its parent. The
		// callback runs if the process must exit without draining, as on a second signal: Abandon removes the node's Unix socket.
		ctx, stop := drainOnSignal(cmd.Context(), cfg.HelloFD != 0, func() { running.Load().Abandon() })
		defer stop()
		return runNode(ctx, cfg, cmd.ErrOrStderr(), &running)
	})
	return cmd
}

func (cfg *startConfig) addFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	cfg.Set = addSetFlag(flags)
	flags.StringVar(&cfg.ID, "id", "", "`NAME` of the node (default: the name in the data directory, or one derived from the first role)")
	flags.StringVar(&cfg.Node.DataDir, "data-dir", "", "store the node's name, key, log and dead letters in `DIR`, so that it is the "+
		"same node after a restart (default nothing is stored)")
	flags.BoolVar(&cfg.Node.DeadLetters, "dead-letters", true, "")
	flags.StringVar(&cfg.File, "file", "", "pipeline `FILE` that defines the roles; the cluster gets this pipeline if it "+
		"has none of that name")
	flags.StringSliceVar(&cfg.Roles, "role", nil, "serve `ROLE` of the pipeline of --file, or PIPELINE/ROLE; use */ROLE, or give a program "+
		"after --, to serve that role in every pipeline; with --file, repeat the flag or separate roles with commas")
	flags.IntVar(&cfg.Capacity, "capacity", 0, "how many `RECORDS` each role processes concurrently, and how many processes a program "+
		"after -- has (default: the file's setting, or one per CPU)")
	flags.StringSliceVar(&cfg.Node.Tags, "tag", nil, "this node has `TAG`, which a role may need; may be repeated, or a list with commas")
	flags.StringVar(&cfg.Node.Zone, "zone", "", "`NAME` of the rack or data center of this node; voters are spread over zones, then over machines")
	flags.BoolVar(&cfg.Node.Ephemeral, "ephemeral", false, "this node may disappear permanently: it never votes, holds no state that another node "+
		"could hold, and is removed a minute after it has gone")
	flags.BoolVar(&cfg.Relay, "relay", true, "forward packets between nodes that have no direct path; --relay=false opts out")
	flags.BoolVar(&cfg.Node.AllowExec, "allow-exec", false, "run the programs that --join and apply --ship send: any command, from anybody who knows "+
		"the cluster's secret")
	flags.BoolVar(&cfg.AwaitApply, "await-apply", false, "stay up if a tap or a sink of --file cannot continue the pipeline, and run "+
		"that role after weir apply")
	flags.StringSliceVar(&cfg.Node.Join, "join", nil, "join the cluster of the node at `HOST:PORT`; may be repeated, or a list with commas")
	flags.IntVar(&cfg.Node.Expect, "expect", 0, "form a cluster when this `NUMBER` of nodes with the flag see each other, unless a cluster exists; "+
		"it must be more than half of those that start together")
	flags.StringVar(&cfg.Node.Listen, "listen", ":7411", "`HOST:PORT` of the node's UDP socket")
	flags.StringVar(&cfg.Node.Advertise, "advertise", "", "`HOST[:PORT]` at which the others reach this node (default the address "+
		"from which it reaches the first --join)")
	addHTTPFlags(flags, &cfg.Node.HTTP)
	flags.StringVar(&cfg.Node.Socket, "socket", "", "serve the API on the Unix socket `PATH` (default named after the node, where "+
		"weir status looks)")
	flags.StringVar(&cfg.Node.SecretFile, "secret-file", "", "read the cluster's secret from `FILE`")
	flags.Var(&cfg.Memory, "memory", "the maximum memory that the node uses for records")
	flags.Var(&cfg.ShipCache, "ship-cache", "the maximum disk space that the node uses to cache shipped files")
	flags.IntVar(&cfg.Node.Voters, "voters", defaultVoters, "`NUMBER` of nodes that elect the leader, 1 to 5")
	flags.StringVar(&cfg.Node.AnswersDir, "answers-dir", "", "store responses in this directory, shared with the other nodes")
	flags.IntVar(&cfg.HelloFD, "hello-fd", 0, "write address or error as one JSON line to this descriptor")
	flags.IntVar(&cfg.SecretFD, "secret-fd", 0, "read the cluster's secret from this descriptor")
	flags.IntVar(&cfg.Together, "together", 0, "the number of nodes that start together and share a shutdown barrier")
	flags.Var(optionalCountFlag{&cfg.MaxDead}, "max-dead", "a role takes no more records after this many lines have become dead letters")
	flags.Int64Var(&cfg.TapLimit, "tap-limit", 0, "a tap reads only this many lines")
	flags.BoolVar(&cfg.AllowDuplicates, "allow-duplicates", false, "a tap may repeat input that has had side effects")
	flags.BoolVar(&cfg.RecordsInFlight, "records-in-flight", false, "a tap must form the same blocks as in the last run")
	flags.StringSliceVar(&cfg.HeldSinks, "held-sinks", nil, "these file sinks leave it to their run to publish their output")
	flags.StringSliceVar(&cfg.WithoutDefaults, "without-defaults", nil, "these roles continue without a new default, each as ROLE:KEY")
	addLogFlags(cmd, &cfg.LogLevel)
	// Only "weir up" passes these flags.
	for _, name := range []string{
		"allow-duplicates", "answers-dir", "dead-letters", "held-sinks", "hello-fd", "max-dead", "records-in-flight",
		"secret-fd", "tap-limit", "together", "without-defaults",
	} {
		flags.Lookup(name).Hidden = true
	}
}

// validate rejects invalid values and combinations of flags.
func (cfg *startConfig) validate() error {
	if cfg.File == "" && len(cfg.Program) == 0 {
		if err := cfg.rejectOrchestratorRole(nil); err != nil {
			return err
		}
	}
	distinct := slices.Compact(slices.Sorted(slices.Values(cfg.Roles)))
	switch {
	case len(cfg.Program) > 0 && cfg.File != "":
		return errors.New("the role's program comes from --file or after --, not from both")
	case len(cfg.Program) > 0 && len(cfg.Roles) != 1:
		return fmt.Errorf("a program after -- needs exactly one --role, not %d", len(cfg.Roles))
	case len(cfg.Roles) > 1 && cfg.File == "":
		return errors.New("several --role flags require --file, which defines the roles")
	case len(cfg.Roles) > 0 && cfg.File == "" && len(cfg.Program) == 0:
		return fmt.Errorf("--role %s needs --file FILE, which defines it, or its program after --", cfg.Roles[0])
	case len(distinct) < len(cfg.Roles):
		return errors.New("the same --role is given twice")
	case cfg.Capacity < 0 || cfg.Capacity > maxCapacity:
		return fmt.Errorf("--capacity %d: choose 1 to %d", cfg.Capacity, maxCapacity)
	case cfg.Node.Voters < 1 || cfg.Node.Voters > maxVoters:
		return fmt.Errorf("--voters %d: choose 1 to %d", cfg.Node.Voters, maxVoters)
	}
	if err := topology.CheckName(cfg.ID); cfg.ID != "" && err != nil {
		return fmt.Errorf("--id: %w", err)
	}
	for _, role := range distinct {
		for part := range strings.SplitSeq(strings.TrimPrefix(role, "*/"), "/") {
			if err := topology.CheckName(part); err != nil {
				return fmt.Errorf("--role: %w", err)
			}
		}
	}
	return nil
}

// rejectOrchestratorRole returns an error for a --role such as "leader", with which a user tries to make this node the
// orchestrator. The name is allowed if it is in defined, the roles of the pipeline file.
func (cfg *startConfig) rejectOrchestratorRole(defined map[string]pipefile.Role) error {
	for _, role := range cfg.Roles {
		if _, ok := defined[role]; !ok && slices.Contains(orchestratorRoleGuesses, role) {
			return exitcode.Errorf(exitcode.Usage, "--role %s is not a valid role: %s", role, electionHint)
		}
	}
	return nil
}

// runNode runs a node until ctx is done and the node has drained. It stores the node in running before starting it.
//
// A standalone node prints its address to stderr. A child of "weir up" instead writes one "hello" line to HelloFD, with
// its address or the reason why it could not start.
func runNode(ctx context.Context, cfg startConfig, stderr io.Writer, running *atomic.Pointer[node.Node]) error {
	logBuffer := logbuffer.New(newLogHandler(stderr, cfg.LogLevel)) // retains recent log lines for "weir logs"
	log := slog.New(logBuffer)
	if cfg.HelloFD == 0 {
		serveCtx, stopServing := context.WithCancelCause(ctx)
		defer stopServing(nil)
		if !cfg.AwaitApply {
			cfg.stopForIncompatibleFile = func(reason error) {
				stopServing(exitcode.Errorf(exitcode.Config, "%w; for weir apply, start this node with --await-apply", reason))
			}
		}
		// KeptID reads the node ID that an earlier start stored in the data directory. An error can be ignored here, because
		// buildNode reads the ID again.
		storedID, _ := node.KeptID(cfg.Node.DataDir)
		n, generatedSecret, err := buildNode(cfg, stderr, logBuffer, running)
		if err != nil {
			return err
		}
		if storedID != "" && cfg.File != "" {
			// The node is restarting. In the background, handle a pipeline that had failed before. The deferred call stops that.
			defer cfg.resumeFailedPipeline(ctx, n, log)()
			defer cfg.reportFileDifferences(ctx, n, log)()
		}
		if cfg.Node.DataDir != "" {
			platform.AddSpareProcs() // Raise GOMAXPROCS, so that goroutines that block in fsync leave no core idle.
		}
		printStartupBanner(stderr, n, cfg, generatedSecret)
		defer cfg.notifyServiceManager(ctx, n, log)() // reports the node's state in the background, until runNode returns
		logDraining := sync.OnceFunc(func() { log.Info("draining: a second signal stops immediately") })
		defer context.AfterFunc(ctx, logDraining)()
		err = n.Run(serveCtx)
		if ctx.Err() != nil {
			logDraining() // The node may have drained before the AfterFunc ran.
			return err
		}
		return cmp.Or(context.Cause(serveCtx), err)
	}
	syscall.CloseOnExec(cfg.HelloFD) // A program that inherited it would keep the parent waiting.
	out := os.NewFile(uintptr(cfg.HelloFD), "hello")
	defer out.Close()
	n, _, err := buildNode(cfg, stderr, logBuffer, running)
	if err != nil {
		exitErr, _ := errors.AsType[*exitcode.Error](attachExitCode(err))
		_ = supervisor.SendHello(out, "", *exitErr) // fails only if the parent has exited
		return exitcode.Wrap(exitErr.Code, nil)     // The parent prints the error.
	}
	if err := supervisor.SendHello(out, n.Addr(), exitcode.Error{}); err != nil {
		return exitcode.Wrap(exitcode.Interrupted, nil) // The parent died before drainOnSignal could notice.
	}
	return n.Run(ctx)
}

// buildNode assembles the node's roles, creates the node, which binds its socket, and stores it in running. generated
// is the cluster's secret if buildNode had to create one.
func buildNode(
	cfg startConfig, stderr io.Writer, logBuffer *logbuffer.Buffer, running *atomic.Pointer[node.Node],
) (n *node.Node, generated []byte, err error) {
	log := slog.New(logBuffer)
	nc := cfg.Node
	nc.Machine = cfg.machineName(os.Hostname)
	nc.NoRelay = !cfg.Relay
	nc.Memory, nc.ShipCache = int64(cfg.Memory), int64(cfg.ShipCache)
	nc.FixedSecret = cfg.HelloFD != 0 // "weir up" manages the secret, so it cannot be rotated
	nc.Log, nc.LogBuffer = log, logBuffer
	// Broken is called when the data directory can no longer be written.
	nc.Broken = func(err error) {
		running.Load().Abandon()
		exitOnDiskFailure(stderr, err)
	}
	if cfg.Together > 0 {
		nc.Together = cfg.Together
		nc.MaxDead = cfg.MaxDead // A standalone node ignores WEIR_MAX_DEAD, since no command would end its run.
		// At shutdown, wait at a barrier until all nodes of "weir up" have drained.
		nc.Drained = supervisor.InheritBarrier().Arrive
	}
	storedID, err := node.KeptID(cfg.Node.DataDir)
	if err != nil {
		return nil, nil, err
	}
	nc.ID = cmp.Or(topology.NodeID(cfg.ID), storedID, node.NewID(append(cfg.Roles, "node")[0]))
	if nc.Socket == "" && cfg.HelloFD == 0 {
		nc.Socket = api.SocketOf(string(nc.ID))
	}
	if nc.Secret, generated, err = cfg.resolveSecret(storedID != "", stderr); err != nil {
		return nil, nil, err
	}
	f, err := cfg.loadPipelineFile()
	if err == nil {
		err = cfg.rejectOrchestratorRole(f.Roles)
	}
	// A node that restarts keeps the modes of its cluster's pipeline until the next apply.
	if err == nil && cfg.File != "" && storedID == "" {
		if err = plan.New(f, cfg.longRunningMode()).CheckDefaultModes(); err != nil {
			err = exitcode.Wrap(exitcode.Config, err)
		}
	}
	if err != nil {
		return nil, nil, err
	}
	if cfg.HelloFD != 0 {
		dropSchedule(f, io.Discard) // Ignore any cron schedule in the file. The parent has told the user so.
	}
	// PlanFingerprint is the baseline with which the cluster compares later edits of the file: a fingerprint of its settings. Under
	// "weir up", the data directory stores that fingerprint instead.
	if cfg.File != "" && cfg.HelloFD == 0 {
		f.Pipeline.PlanFingerprint = rerun.EncodedFingerprint(f)
	}
	if cfg.File != "" {
		nc.Pipelines = []topology.Pipeline{f.Pipeline}
	}
	if cfg.File != "" && cfg.stopForIncompatibleFile != nil {
		// Admitted is called with the cluster's pipelines once the Raft log lists this node.
		nc.Admitted = func(clusterPipelines []topology.Pipeline) { cfg.stopIfFileIncompatible(f, clusterPipelines) }
	}
	if cfg.File != "" && cfg.HelloFD != 0 {
		// Expected gives the number of nodes of each role that the taps wait for before they read. It is unrelated to --expect.
		nc.Expected = make(map[string]int)
		for name, role := range f.Roles {
			nc.Expected[name] = role.Nodes
		}
	}
	for _, name := range cfg.Roles {
		role, err := cfg.buildRole(f, name, assemble.Env{Node: nc.ID, DataDir: cfg.Node.DataDir, Log: log, Funcs: cfg.Funcs})
		if err != nil {
			return nil, nil, err
		}
		nc.Roles = append(nc.Roles, role)
	}
	if n, err = node.New(nc); err == nil {
		running.Store(n)
	}
	return n, generated, err
}

// buildRole assembles the role that a --role flag names. On a standalone node, the role adopts the settings that the
// Raft log has for it, wherever they differ from the file. A child of "weir up" always uses the file, because the user
// may have edited it since the earlier run that left a log in the data directory.
func (cfg *startConfig) buildRole(f *pipefile.File, name string, env assemble.Env) (node.Role, error) {
	name = cfg.qualifiedRoleName(f, name)
	nameInFile := strings.TrimPrefix(name, f.Pipeline.Name+"/")
	if r, ok := f.Roles[nameInFile]; ok {
		r.Capacity = cmp.Or(cfg.Capacity, r.Capacity)
		f.Roles[nameInFile] = r
	}
	if cfg.HelloFD != 0 {
		// Place says where the roles run, and Machine describes this machine's resources.
		mode := plan.RunMode{Place: plan.LocalProcesses, Machine: assemble.ThisMachine(), DataDir: cfg.Node.DataDir != ""}
		mode.NodeIndex = plan.LocalNodeIndex(string(env.Node))
		p := plan.New(f, mode)
		if mode.DataDir && p.Kind(nameInFile) == plan.KindTap { // An earlier weir run may have pruned its input.
			basis, err := assemble.ReadRunBasis(filepath.Dir(cfg.Node.DataDir))
			if err != nil {
				return node.Role{}, err
			}
			p = p.WithColumns(basis.Columns)
		}
		kind, nodes := p.Kind(nameInFile), f.Roles[nameInFile].Nodes
		if kind == plan.KindEndpoint && nodes > platform.AvailableCPUs() {
			platform.UseCoarseTimers()
		}
		if kind == plan.KindProgram || kind == plan.KindEndpoint {
			platform.ShareCPUs(nodes)
		}
		env.AllowDuplicates, env.HeldSinks = cfg.AllowDuplicates, cfg.HeldSinks
		role, err := assemble.BuildRole(p, name, env)
		if err == nil {
			role.Quota, err = cfg.openTapQuota(p.File().Roles[nameInFile])
		}
		return role, err
	}
	mode := cfg.longRunningMode()
	for _, served := range cfg.Roles {
		mode.ServedRoles = append(mode.ServedRoles, strings.TrimPrefix(served, f.Pipeline.Name+"/"))
	}
	p := plan.New(f, mode)
	if warning := rerun.UntrackedFilesWarning(p, nameInFile); warning != "" {
		env.Log.Warn("stored responses may become stale", "reason", warning)
	}
	return assemble.BuildAdoptingRole(p, name, env)
}

// longRunningMode returns the run mode of a standalone node.
func (cfg *startConfig) longRunningMode() plan.RunMode {
	// Keep makes the sinks rename the file of an earlier run instead of replacing it.
	return plan.RunMode{Place: plan.LongRunning, Machine: assemble.ThisMachine(), DataDir: cfg.Node.DataDir != "", Keep: true}
}

// resolveSecret returns the cluster's secret. If none is given, and the node neither joins a cluster nor is a member of
// one, resolveSecret creates a secret and returns it as generated too.
func (cfg *startConfig) resolveSecret(isMember bool, stderr io.Writer) (secret, generated []byte, err error) {
	inherited, err := takeInheritedSecret(cfg.SecretFD)
	if err != nil {
		return nil, nil, err
	}
	secret, err = loadSecret(inherited, cfg.Node.SecretFile, stderr)
	switch {
	case err != nil || secret != nil:
		return secret, nil, err
	case len(cfg.Node.Join) > 0:
		err = fmt.Errorf("--join needs the secret of the cluster: %s in the environment, or --secret-file", secretEnv)
	case isMember:
		err = fmt.Errorf("--data-dir %s belongs to a cluster, whose secret is needed: %s in the environment, or --secret-file",
			cfg.Node.DataDir, secretEnv)
	default:
		generated = newSecret()
		return generated, generated, nil
	}
	return nil, nil, exitcode.Wrap(exitcode.Usage, err)
}

// machineName returns the name under which taps store their positions in this machine's local files. That is the
// hostname, so that a node whose ID changes with each start still finds them.
//
// It returns "", which selects the node's ID instead, if the node has a fixed --id or if the hostname is localhost. Many
// machines have that name, and would use each other's positions.
func (cfg *startConfig) machineName(hostname func() (string, error)) string {
	name, _ := hostname()
	if first, _, _ := strings.Cut(name, "."); cfg.ID != "" || first == "localhost" {
		return ""
	}
	return name
}

// qualifiedRoleName converts the value of a --role flag into the form that node.Role uses: PIPELINE/ROLE, or a bare
// name for that role in every pipeline. A bare value refers to the pipeline of --file, if there is one, and */ROLE
// refers to every pipeline.
func (cfg *startConfig) qualifiedRoleName(f *pipefile.File, role string) string {
	if name, ok := strings.CutPrefix(role, "*/"); ok {
		return name
	}
	if cfg.File == "" || strings.Contains(role, "/") {
		return role
	}
	return f.Pipeline.Name + "/" + role
}

// exitOnDiskFailure terminates the process when its data directory can no longer be written. It does not wait for calls
// that hang in the kernel, because other nodes consider this node alive until the process has exited.
func exitOnDiskFailure(stderr io.Writer, err error) {
	printFailure(stderr, exitcode.Disk, err.Error())
	exitImmediately(exitcode.Disk)
}

// loadPipelineFile returns the definition of the node's roles. That is the file of --file, or a generated file that
// runs the program after --, or an empty file for a node without roles.
func (cfg *startConfig) loadPipelineFile() (*pipefile.File, error) {
	if cfg.File != "" {
		f, err := pipefile.Load(cfg.File, cfg.Set, plan.Resolve)
		if err == nil {
			f, err = f.WithoutDefaults(cfg.WithoutDefaults)
		}
		if err != nil {
			return nil, exitcode.Wrap(exitcode.Config, err)
		}
		return f, nil
	}
	f := new(pipefile.File)
	if len(cfg.Program) == 0 {
		return f, nil
	}
	pipeline, role, qualified := strings.Cut(cfg.qualifiedRoleName(f, cfg.Roles[0]), "/")
	if !qualified {
		pipeline, role = "", pipeline
	}
	return pipefile.FromCommand(pipeline, role, cfg.Program, cfg.Capacity), nil
}
