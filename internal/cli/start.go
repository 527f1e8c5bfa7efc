package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/spf13/cobra"

	"weir/internal/assemble"
	"weir/internal/base/bytesize"
	"weir/internal/base/platform"
	"weir/internal/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run/supervisor"
	"weir/internal/ship"
	"weir/node"
	"weir/node/admin"
	"weir/node/api"
	"weir/topology"
)

const (
	votersDefault = 3 // survive the loss of one
	votersMax     = 5 // more make elections slower and nothing safer

	memoryDefault bytesize.Bytes = 64 << 20 // per node

	// capacityMax is the most records a node works on at once: as many as a file may ask for (spec).
	capacityMax = 4096
)

// startConfig is what `start` was asked to do.
type startConfig struct {
	ID         string
	File       string
	Set        map[string]string
	Roles      []string
	Program    []string // of the only role, after --
	Capacity   int
	Tags       []string
	Zone       string
	Ephemeral  bool
	AllowExec  bool
	AwaitApply bool // The node stays up if its file cannot continue the pipeline.
	Join       []string
	Expect     int
	Listen     string
	Advertise  string
	HTTP       api.TCP
	Socket     string
	DataDir    string
	AnswersDir string // All nodes of up share it.
	Letters    bool   // records that cannot be handled become dead letters
	SecretFile string
	Memory     bytesize.Bytes
	ShipCache  bytesize.Bytes
	Voters     int
	Funcs      node.Funcs
	LogLevel   slog.Level
	HelloFD    int // 0: nobody waits for a hello
	SecretFD   int // 0: the secret comes from the environment or from SecretFile
	Together   int // how many nodes up starts; 0: this is none of them

	manager platform.ServiceManager // "": no service manager waits for this node
	refuse  func(why error)         // It ends the node, whose file cannot continue the pipeline; nil: the node stays up.
}

func newStart(funcs node.Funcs) *cobra.Command {
	cfg := startConfig{Funcs: funcs, Memory: memoryDefault, ShipCache: ship.DefaultCacheBytes, LogLevel: slog.LevelInfo}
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

On SIGTERM or Ctrl-C the node finishes the records in flight and leaves. A second signal stops it at once. Under
systemd with Type=notify, the node reports that it is ready as soon as its API answers, even without a quorum.`,
		Example: `  weir start --role numbers --role out --file sums.yaml
  WEIR_SECRET=... weir start --join 10.0.0.1:7411 --role double -- awk '{ print 2 * $1 }'
  WEIR_SECRET=... weir start --join 10.0.0.1:7411
  WEIR_SECRET=... weir start --join a:7411,b:7411,c:7411 --expect 3 --data-dir /var/lib/weir`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && cmd.ArgsLenAtDash() != 0 {
				return fmt.Errorf("start does not know what %q is: %s", args[0], startArgumentHint(args[0]))
			}
			return nil
		},
	}
	cfg.addFlags(cmd)
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		cfg.Program, cfg.manager = args, platform.TakeServiceManager()
		if cmd.Flags().Changed("expect") && cfg.Expect == 0 {
			return exitcode.Errorf(exitcode.Usage, "--expect 0: give the number of nodes that form the cluster, or leave it out")
		}
		if err := cfg.check(); err != nil {
			return exitcode.Wrap(exitcode.Usage, err)
		}
		var running atomic.Pointer[node.Node]
		ctx, stop := drainOnSignal(cmd.Context(), cfg.HelloFD != 0, func() { running.Load().Abandon() })
		defer stop()
		return start(ctx, cfg, cmd.ErrOrStderr(), &running)
	})
	return cmd
}

func (cfg *startConfig) addFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	cfg.Set = addSet(flags)
	flags.StringVar(&cfg.ID, "id", "", "`NAME` of the node (default that of the data dir, else made from the first role)")
	flags.StringVar(&cfg.DataDir, "data-dir", "", "keep the node's name, key, log and dead letters in `DIR`, so that it is the "+
		"same node after a restart (default nothing is kept)")
	flags.BoolVar(&cfg.Letters, "dead-letters", true, "")
	flags.StringVar(&cfg.File, "file", "", "pipeline `FILE` that says what the roles are; the cluster gets this pipeline if it "+
		"has none of that name")
	flags.StringSliceVar(&cfg.Roles, "role", nil, "serve `ROLE` of the pipeline of --file, or PIPELINE/ROLE; */ROLE is the role "+
		"of that name of every pipeline, and so is ROLE with its program after --; with --file it may be repeated, or a list with commas")
	flags.IntVar(&cfg.Capacity, "capacity", 0, "how many `RECORDS` each role works on at once, and how many processes a program "+
		"after -- has (default as the file says, else one per CPU)")
	flags.StringSliceVar(&cfg.Tags, "tag", nil, "this node has `TAG`, which a role may need; may be repeated, or a list with commas")
	flags.StringVar(&cfg.Zone, "zone", "", "`NAME` of the rack or data center of this node; voters are spread over zones, then over machines")
	flags.BoolVar(&cfg.Ephemeral, "ephemeral", false, "this node may vanish for good: it never votes, holds no state that another node "+
		"could hold, and is forgotten a minute after it has gone")
	flags.BoolVar(&cfg.AllowExec, "allow-exec", false, "run the programs that --join and apply --ship send: any command, from anybody who knows "+
		"the cluster's secret")
	flags.BoolVar(&cfg.AwaitApply, "await-apply", false, "stay up if a tap or a sink of --file cannot continue the pipeline, and run "+
		"that role after weir apply")
	flags.StringSliceVar(&cfg.Join, "join", nil, "join the cluster of the node at `HOST:PORT`; may be repeated, or a list with commas")
	flags.IntVar(&cfg.Expect, "expect", 0, "form a cluster when this `NUMBER` of nodes with the flag see each other and none knows one; "+
		"it must be more than half of those that start together")
	flags.StringVar(&cfg.Listen, "listen", ":7411", "`HOST:PORT` of the one UDP port")
	flags.StringVar(&cfg.Advertise, "advertise", "", "`HOST[:PORT]` at which the others reach this node (default the address "+
		"from which it reaches the first --join)")
	addHTTP(flags, &cfg.HTTP)
	flags.StringVar(&cfg.Socket, "socket", "", "serve the API on the Unix socket `PATH` (default named after the node, where "+
		"weir status looks)")
	flags.StringVar(&cfg.SecretFile, "secret-file", "", "read the cluster's secret from `FILE`")
	flags.Var(&cfg.Memory, "memory", "the most memory that the node uses for records")
	flags.Var(&cfg.ShipCache, "ship-cache", "the most disk space that the node uses to cache shipped files")
	flags.IntVar(&cfg.Voters, "voters", votersDefault, "`NUMBER` of nodes that elect the orchestrator, 1 to 5")
	flags.StringVar(&cfg.AnswersDir, "answers-dir", "", "keep answers in this directory, together with the other nodes")
	flags.IntVar(&cfg.HelloFD, "hello-fd", 0, "write address or error as one JSON line to this descriptor")
	flags.IntVar(&cfg.SecretFD, "secret-fd", 0, "read the cluster's secret from this descriptor")
	flags.IntVar(&cfg.Together, "together", 0, "so many nodes start together, and share a barrier for their end")
	addLogLevel(cmd, &cfg.LogLevel)
	for _, name := range []string{"answers-dir", "dead-letters", "hello-fd", "secret-fd", "together"} { // these are for up
		flags.Lookup(name).Hidden = true
	}
}

// check looks at what does not go together.
func (cfg *startConfig) check() error {
	if cfg.File == "" && len(cfg.Program) == 0 {
		if err := cfg.checkElectedRoles(nil); err != nil {
			return err
		}
	}
	distinct := slices.Compact(slices.Sorted(slices.Values(cfg.Roles)))
	switch {
	case len(cfg.Program) > 0 && cfg.File != "":
		return errors.New("the role's program comes from --file or after --, not from both")
	case len(cfg.Program) > 0 && len(cfg.Roles) != 1:
		return fmt.Errorf("a program after -- needs one --role that it is to serve, not %d", len(cfg.Roles))
	case len(cfg.Roles) > 1 && cfg.File == "":
		return errors.New("several --role need --file, which says what the roles are")
	case len(cfg.Roles) > 0 && cfg.File == "" && len(cfg.Program) == 0:
		return fmt.Errorf("--role %s needs --file FILE, which says what it is, or its program after --", cfg.Roles[0])
	case len(distinct) < len(cfg.Roles):
		return errors.New("a --role is there twice")
	case cfg.Capacity < 0 || cfg.Capacity > capacityMax:
		return fmt.Errorf("--capacity %d: choose 1 to %d", cfg.Capacity, capacityMax)
	case cfg.Voters < 1 || cfg.Voters > votersMax:
		return fmt.Errorf("--voters %d: choose 1 to %d", cfg.Voters, votersMax)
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

// checkElectedRoles rejects a --role that tries to appoint the orchestrator, unless a role of that name is defined.
func (cfg *startConfig) checkElectedRoles(defined map[string]pipefile.Role) error {
	for _, role := range cfg.Roles {
		if _, ok := defined[role]; !ok && slices.Contains(electedRoles, role) {
			return exitcode.Errorf(exitcode.Usage, "--role %s is no role of a pipeline: %s", role, electedHint)
		}
	}
	return nil
}

// start runs a node until ctx is done and it has drained. Whoever started it learns its address,
// or why it has none, from one line on the hello descriptor, a person from some on stderr. The node is put into
// running before it runs.
func start(ctx context.Context, cfg startConfig, stderr io.Writer, running *atomic.Pointer[node.Node]) error {
	book := admin.NewLogbook(logHandler(stderr, cfg.LogLevel))
	log := slog.New(book)
	if cfg.HelloFD == 0 {
		serving, end := context.WithCancelCause(ctx)
		defer end(nil)
		if !cfg.AwaitApply {
			cfg.refuse = func(why error) {
				end(exitcode.Errorf(exitcode.Config, "%w; for weir apply, start this node with --await-apply", why))
			}
		}
		kept, _ := node.KeptID(cfg.DataDir) // newNode reports the error
		n, secret, err := newNode(cfg, stderr, book, running)
		if err != nil {
			return err
		}
		if kept != "" && cfg.File != "" {
			defer cfg.goOn(ctx, n, log)()
		}
		if cfg.DataDir != "" {
			platform.AddSpareProcs()
		}
		greet(stderr, n, cfg, secret)
		defer cfg.tellManager(ctx, n, log)()
		say := sync.OnceFunc(func() { log.Info("draining: a second signal stops at once") })
		defer context.AfterFunc(ctx, say)()
		err = n.Run(serving)
		if ctx.Err() != nil {
			say() // the node may have drained before the other goroutine ran
			return err
		}
		return cmp.Or(context.Cause(serving), err)
	}
	syscall.CloseOnExec(cfg.HelloFD) // a program we run must not keep the other end waiting
	out := os.NewFile(uintptr(cfg.HelloFD), "hello")
	defer out.Close()
	n, _, err := newNode(cfg, stderr, book, running)
	if err != nil {
		coded, _ := errors.AsType[*exitcode.Error](withCode(err))
		_ = supervisor.SendHello(out, "", *coded) // if up has gone nobody wants to know
		return exitcode.Wrap(coded.Code, nil)     // it is said
	}
	if err := supervisor.SendHello(out, n.Addr(), exitcode.Error{}); err != nil {
		return exitcode.Wrap(exitcode.Interrupted, nil) // up died before drainOnSignal could see parentGone
	}
	return n.Run(ctx)
}

// greet tells a person what was started, and how others join it. A secret that was made here is
// told nowhere else.
func greet(w io.Writer, n *node.Node, cfg startConfig, secret []byte) {
	var b strings.Builder
	fmt.Fprintf(&b, "node %s at %s, cluster %s\n", n.ID(), n.Addr(), n.Cluster())
	switch {
	case len(cfg.Join) > 0:
		fmt.Fprintf(&b, "joining through %s\n", strings.Join(cfg.Join, ", "))
	case secret == nil:
		fmt.Fprintf(&b, "to add a node, type elsewhere, with the same secret, with or without a role:\n  weir start --join %s "+
			"--role ROLE -- PROGRAM ARG...\n", n.Addr())
	default:
		fmt.Fprintf(&b, "to add a node, type elsewhere, with or without a role:\n  %s=%x weir start --join %s --role ROLE -- PROGRAM ARG...\n",
			secretEnv, secret, n.Addr())
	}
	if secret != nil && cfg.DataDir != "" {
		fmt.Fprintf(&b, "and keep %s: this node needs it when it starts again\n", secretEnv)
	}
	_, _ = io.WriteString(w, b.String()) // nobody reads it
}

// newNode assembles the roles of a node, binds its socket, and puts the node into running. It returns the secret
// if it made it.
func newNode(
	cfg startConfig, stderr io.Writer, book *admin.Logbook, running *atomic.Pointer[node.Node],
) (n *node.Node, made []byte, err error) {
	log := slog.New(book)
	nc := node.Config{
		ID:        topology.NodeID(cfg.ID),
		Machine:   cfg.machine(os.Hostname),
		Tags:      cfg.Tags,
		Zone:      cfg.Zone,
		Ephemeral: cfg.Ephemeral,
		AllowExec: cfg.AllowExec,
		Memory:    int64(cfg.Memory),
		ShipCache: int64(cfg.ShipCache),
		Join:      cfg.Join,
		Expect:    cfg.Expect,
		Listen:    cfg.Listen,
		Advertise: cfg.Advertise,
		HTTP:      cfg.HTTP,
		Socket:    cfg.Socket,
		DataDir:   cfg.DataDir,
		Voters:    cfg.Voters,

		AnswersDir:  cfg.AnswersDir,
		SecretFile:  cfg.SecretFile,
		FixedSecret: cfg.HelloFD != 0,
		DeadLetters: cfg.Letters,
		Log:         log,
		Logbook:     book,
		Broken: func(err error) {
			running.Load().Abandon()
			exitBroken(stderr, err)
		},
	}
	if cfg.Together > 0 {
		nc.Together = cfg.Together
		nc.Drained = supervisor.InheritBarrier().Arrive
	}
	kept, err := node.KeptID(cfg.DataDir)
	if err != nil {
		return nil, nil, err
	}
	nc.ID = cmp.Or(nc.ID, kept, node.NewID(append(cfg.Roles, "node")[0]))
	if nc.Socket == "" && cfg.HelloFD == 0 {
		nc.Socket = api.SocketOf(string(nc.ID))
	}
	if nc.Secret, made, err = cfg.secret(kept != "", stderr); err != nil {
		return nil, nil, err
	}
	f, err := cfg.file()
	if err == nil {
		err = cfg.checkElectedRoles(f.Roles)
	}
	if err != nil {
		return nil, nil, err
	}
	if cfg.HelloFD != 0 {
		runOnce(f, io.Discard) // up has said it
	}
	if cfg.File != "" && cfg.HelloFD == 0 { // The data directory of up has the basis.
		f.Pipeline.Basis = plan.EncodedFingerprint(f)
	}
	if cfg.File != "" {
		nc.Pipelines = []topology.Pipeline{f.Pipeline}
	}
	if cfg.File != "" && cfg.refuse != nil {
		nc.Admitted = func(logged []topology.Pipeline) { cfg.judge(f, logged) }
	}
	if cfg.File != "" && cfg.HelloFD != 0 {
		nc.Expected = make(map[string]int)
		for name, role := range f.Roles {
			nc.Expected[name] = role.Nodes
		}
	}
	for _, name := range cfg.Roles {
		role, err := cfg.role(f, name, assemble.Env{Node: nc.ID, DataDir: cfg.DataDir, Log: log, Funcs: cfg.Funcs})
		if err != nil {
			return nil, nil, err
		}
		nc.Roles = append(nc.Roles, role)
	}
	if n, err = node.New(nc); err == nil {
		running.Store(n)
	}
	return n, made, err
}

// role assembles a role. It takes its settings from the cluster, but for a node of up: the file of that run is newer than what its data
// dir remembers.
func (cfg *startConfig) role(f *pipefile.File, name string, env assemble.Env) (node.Role, error) {
	name = cfg.serves(f, name)
	inFile := strings.TrimPrefix(name, f.Pipeline.Name+"/")
	if r, ok := f.Roles[inFile]; ok {
		r.Capacity = cmp.Or(cfg.Capacity, r.Capacity)
		f.Roles[inFile] = r
	}
	if cfg.HelloFD != 0 {
		way := plan.RunMode{Place: plan.LocalProcesses, Machine: assemble.ThisMachine(), DataDir: cfg.DataDir != ""}
		return assemble.BuildRole(plan.New(f, way), name, env)
	}
	return assemble.BuildAdoptingRole(plan.New(f, cfg.standing()), name, env)
}

// standing is the way in which a node runs its file, unless it belongs to up.
func (cfg *startConfig) standing() plan.RunMode {
	return plan.RunMode{Place: plan.LongRunning, Machine: assemble.ThisMachine(), DataDir: cfg.DataDir != "", Keep: true}
}

// secret finds the secret of the cluster. A node that belongs to none yet, and joins none, makes one: then made has it too.
func (cfg *startConfig) secret(belongs bool, stderr io.Writer) (secret, made []byte, err error) {
	given, err := givenSecret(cfg.SecretFD)
	if err != nil {
		return nil, nil, err
	}
	secret, err = findSecret(given, cfg.SecretFile, stderr)
	switch {
	case err != nil || secret != nil:
		return secret, nil, err
	case len(cfg.Join) > 0:
		err = fmt.Errorf("--join needs the secret of the cluster: %s in the environment, or --secret-file", secretEnv)
	case belongs:
		err = fmt.Errorf("--data-dir %s belongs to a cluster, whose secret is needed: %s in the environment, or --secret-file",
			cfg.DataDir, secretEnv)
	default:
		made = newSecret()
		return made, made, nil
	}
	return nil, nil, exitcode.Wrap(exitcode.Usage, err)
}

// machine is the name of this machine for a node that has another name at each start; "": it has the same, or there is
// none. Two machines of one name would take each other's files for their own, and many are called localhost.
func (cfg *startConfig) machine(hostname func() (string, error)) string {
	name, _ := hostname()
	if first, _, _ := strings.Cut(name, "."); cfg.ID != "" || first == "localhost" {
		return ""
	}
	return name
}

// serves is the role of a node that a --role is, as node.Role has it: that of the file's pipeline, unless
// it names another, or all.
func (cfg *startConfig) serves(f *pipefile.File, role string) string {
	if all, ok := strings.CutPrefix(role, "*/"); ok {
		return all
	}
	if cfg.File == "" || strings.Contains(role, "/") {
		return role
	}
	return f.Pipeline.Name + "/" + role
}

// exitBroken ends the process when its data dir can no longer be written. It does not wait for calls that hang in the kernel, since
// other nodes take this one for alive until the process is gone.
func exitBroken(stderr io.Writer, err error) {
	sayFailure(stderr, exitcode.Disk, err.Error())
	exitAtOnce(exitcode.Disk)
}

// file says what the roles are: the one that was named, or one made of the program after --,
// which serves the role in whatever pipeline there is.
func (cfg *startConfig) file() (*pipefile.File, error) {
	if cfg.File != "" {
		f, err := pipefile.Load(cfg.File, cfg.Set, plan.Resolve)
		if err != nil {
			return nil, exitcode.Wrap(exitcode.Config, err)
		}
		return f, nil
	}
	f := new(pipefile.File)
	if len(cfg.Program) == 0 {
		return f, nil
	}
	pipeline, role, of := strings.Cut(cfg.serves(f, cfg.Roles[0]), "/")
	if !of {
		pipeline, role = "", pipeline
	}
	return pipefile.FromCommand(pipeline, role, cfg.Program, cfg.Capacity), nil
}
