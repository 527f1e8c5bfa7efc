// Package weir runs pipelines whose roles are functions of a Go program.
//
// [Pipeline.Run] runs a pipeline to completion in this process. [Pipeline.Join] serves its roles as a node of a
// cluster. [Main] turns the program into the complete weir command, extended with the functions.
// docs/reference/go-library.md has an example of each.
package weir

import (
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"time"

	"weir/internal/assemble"
	"weir/internal/base/plainlog"
	"weir/internal/base/terminal"
	"weir/internal/cli"
	"weir/internal/connector/drivers"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/internal/run"
	"weir/internal/specfile"
	"weir/node"
	"weir/stream"
	"weir/topology"
)

// runMemoryBytes limits the records that Run holds in memory. It equals the default of "weir run".
const runMemoryBytes = 64 << 20

type (
	// Funcs maps names to the Go code of roles. Each entry is a [Lines], or a [stream.Handler] for full control.
	Funcs = node.Funcs
	// Lines is a function that processes one line at a time. [node.Lines] describes its arguments and error handling.
	Lines = node.Lines
	// Config configures a node of a cluster.
	Config = node.Config
)

// Main runs the weir command. A role in a pipeline file selects one of funcs with the key "go". Main does not return.
// Call it first in main, because "weir up" executes the program again for each node.
func Main(funcs Funcs) { cli.MainWith(funcs) }

// Retry marks an error returned by a [Lines] as transient, so that the line is tried again. Retry(nil) returns nil.
func Retry(err error) error {
	if err == nil {
		return nil
	}
	return stream.Retry(0, err)
}

// Pipeline is the definition of a pipeline, together with the Go code of its roles. Exactly one of File, Text and
// Graph must be set.
type Pipeline struct {
	File string // the path of a pipeline file
	Text string // the contents of a pipeline file; its paths are relative to the current directory
	// Graph is a graph such as "stdin -> clean -> stdout". Each role other than stdin and stdout runs the entry of Funcs that
	// has the role's name.
	Graph string

	Funcs  Funcs
	Set    map[string]string // values of the file's variables, as with --set
	Stdin  io.Reader         // input of a stdin tap; nil = os.Stdin
	Stdout io.Writer         // output of a stdout sink; nil = os.Stdout
	Log    *slog.Logger      // nil = warnings and errors go to os.Stderr
}

// Run runs all roles in this process until all input is acked. It returns an error if the result is incomplete: a
// file cannot be read, ctx is done first, or a line fails in a role that has no edge from its `dead` port. Run saves
// no state for a later run.
func (p Pipeline) Run(ctx context.Context) error {
	defer stderrQueue.Flush(context.WithoutCancel(ctx), logFlushTimeout)
	f, err := p.loadFile()
	if err != nil {
		return err
	}
	// Plan a run with all roles on one node. Prune lets roles omit the JSON fields that no later step reads.
	localPlan := plan.New((*pipefile.File)(f), plan.RunMode{Place: plan.SingleNode, Machine: assemble.ThisMachine(), Memory: runMemoryBytes, Prune: true})
	if err := localPlan.CheckResponseCache(localPlan.Roles()...); err != nil {
		return &stream.ConfigError{Err: err}
	}
	n, err := p.buildNode(localPlan, run.StandaloneConfig(localPlan.Pipeline(), Config{ID: "run", Memory: runMemoryBytes}),
		localPlan.Roles(), assemble.BuildRole)
	if err != nil {
		return err
	}
	return run.Run(ctx, run.Config{Plan: localPlan}, run.InProcess{Node: n})
}

// Join creates a node with [Pipeline.Node] and runs it. When ctx is done, the node finishes the records in flight and
// leaves the cluster.
func (p Pipeline) Join(ctx context.Context, cfg Config, roles ...string) error {
	defer stderrQueue.Flush(context.WithoutCancel(ctx), logFlushTimeout)
	n, err := p.Node(cfg, roles...)
	if err != nil {
		return err
	}
	return n.Run(ctx)
}

// Node creates a node that serves the named roles, or all Go roles if none is named. The node joins the cluster at
// cfg.Join, or bootstraps a new one if that is empty. As with "weir start", the secret defaults to the environment
// variable WEIR_SECRET, and a line that fails is stored as a dead letter in the data directory of some node.
func (p Pipeline) Node(cfg Config, roles ...string) (*node.Node, error) {
	f, err := p.loadFile()
	if err != nil {
		return nil, err
	}
	// Plan a run on long-running nodes, which is the default run mode. With Keep, a sink renames the output file of an
	// earlier run instead of overwriting it.
	clusterPlan := plan.New((*pipefile.File)(f), plan.RunMode{Machine: assemble.ThisMachine(), DataDir: cfg.DataDir != "", Keep: true})
	if len(roles) == 0 {
		roles = clusterPlan.GoRoles()
	}
	if secret := os.Getenv("WEIR_SECRET"); cfg.Secret == nil && secret != "" {
		if cfg.Secret, err = hex.DecodeString(secret); err != nil {
			return nil, errors.New("WEIR_SECRET must be 64 hex digits")
		}
	}
	// Reuse the node ID that the data directory has stored, if any.
	storedID, err := node.KeptID(cfg.DataDir)
	if err != nil {
		return nil, err
	}
	cfg.ID, cfg.DeadLetters = cmp.Or(cfg.ID, storedID, node.NewID(f.Pipeline.Name)), true
	definition := f.Pipeline
	// The plan's fingerprint is a digest of the settings that stored positions, state and output depend on. The cluster
	// stores it in the field PlanFingerprint, so that it can check whether a later edit is compatible with that data.
	definition.PlanFingerprint = rerun.FingerprintOf(clusterPlan).Encode()
	cfg.Pipelines = append(slices.Clone(cfg.Pipelines), definition)
	// If the cluster already has a different definition of the pipeline, BuildAdoptingRole makes the roles adopt that one
	// instead of the file's.
	return p.buildNode(clusterPlan, cfg, roles, assemble.BuildAdoptingRole)
}

// buildNode calls build for each of the named roles of the plan, and creates a node that serves them.
func (p Pipeline) buildNode(pl *plan.Plan, cfg Config, roles []string,
	build func(*plan.Plan, string, assemble.Env) (node.Role, error)) (n *node.Node, err error) {
	drivers.Register()
	cfg.Log = cmp.Or(cfg.Log, p.logger())
	env := assemble.Env{Node: cfg.ID, DataDir: cfg.DataDir, Stdin: p.Stdin, Stdout: p.Stdout, Log: cfg.Log, Funcs: p.Funcs}
	for _, name := range roles {
		role, buildErr := build(pl, pl.Pipeline().Name+"/"+name, env)
		if buildErr != nil {
			return nil, buildErr
		}
		defer func() { // if no node is created, nothing else would unlock a sink's file
			if sink, ok := role.Sink.(io.Closer); ok && err != nil {
				err = errors.Join(err, sink.Close())
			}
		}()
		cfg.Roles = append(slices.Clip(cfg.Roles), role)
	}
	return node.New(cfg)
}

// logFlushTimeout is how long the reader of stderr may stall before Run and Join return without flushing the log.
const logFlushTimeout = 5 * time.Second

// stderrQueue buffers the default log, so that a stalled reader of stderr cannot block a node.
var stderrQueue = &terminal.LogQueue{Out: currentStderr{}}

// currentStderr looks up os.Stderr for every write, because a program may replace that variable.
type currentStderr struct{}

func (currentStderr) Write(p []byte) (int, error) { return os.Stderr.Write(p) }

func (p Pipeline) logger() *slog.Logger {
	return cmp.Or(p.Log, slog.New(plainlog.NewHandler(stderrQueue, slog.LevelWarn)))
}

// loadFile parses the pipeline and lints it. It returns the errors that weir lint would report, and logs the warnings.
func (p Pipeline) loadFile() (f *specfile.File, err error) {
	switch {
	case p.File != "" && p.Text == "" && p.Graph == "":
		f, err = specfile.Load(p.File, p.Set)
	case p.Text != "" && p.File == "" && p.Graph == "":
		f, err = specfile.Parse("(text)", []byte(p.Text), p.Set)
	case p.Graph != "" && p.File == "" && p.Text == "":
		f, err = fileFromGraph(p.Graph)
	default:
		err = errors.New("a weir.Pipeline needs exactly one of File, Text and Graph")
	}
	if err != nil {
		return nil, err
	}
	for _, problem := range f.Lint() {
		if problem.Severity == plan.SeverityError {
			err = errors.Join(err, errors.New(problem.String()))
		} else {
			p.logger().Warn(problem.String())
		}
	}
	return f, err
}

// fileFromGraph generates the pipeline file that is equivalent to a graph. The pipeline is named main.
func fileFromGraph(graph string) (*specfile.File, error) {
	g, err := topology.Parse(graph)
	if err != nil {
		return nil, fmt.Errorf("graph: %w", err)
	}
	roles := make(map[string]map[string]string)
	for _, name := range g.Roles() {
		switch name {
		case "stdin":
			roles[name] = map[string]string{"tap": "stdin"}
		case "stdout":
			roles[name] = map[string]string{"sink": "stdout"}
		default:
			roles[name] = map[string]string{"go": name}
		}
	}
	text, _ := json.Marshal(map[string]any{"pipeline": "main", "graph": graph, "roles": roles}) // cannot fail for strings
	return specfile.Parse("(graph)", text, nil)
}
