// Package weir runs pipelines whose roles are functions of a Go program.
//
// [Pipeline.Run] runs a pipeline to its end in this process. [Pipeline.Join] serves its roles as a node of a cluster. [Main] makes the
// program the whole weir command, with the functions added. docs/tasks/library.md has an example of each.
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
	"weir/internal/base/terminal"
	"weir/internal/cli"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run"
	"weir/node"
	"weir/node/spec"
	"weir/stream"
	"weir/topology"
)

// runMemory is how many bytes of records Run holds at most, as weir run does by default.
const runMemory = 64 << 20

type (
	// Funcs has the Go code of roles by name: a [Lines], or a [stream.Handler] for full control.
	Funcs = node.Funcs
	// Lines is a function over lines. [node.Lines] says what it gets, and what an error does.
	Lines = node.Lines
	// Config says what a node of a cluster is.
	Config = node.Config
)

// Main is the weir command with Go code for roles. It does not return. Call it first in main: weir up starts the program once more for
// each node.
func Main(funcs Funcs) { cli.MainWith(funcs) }

// Retry marks an error of a [Lines] as one that another attempt may mend. It returns nil for nil.
func Retry(err error) error {
	if err == nil {
		return nil
	}
	return stream.Retry(0, err)
}

// Pipeline is a pipeline and the code of its roles. Exactly one of File, Text and Graph is set.
type Pipeline struct {
	File  string // the path of a pipeline file
	Text  string // the text of one; its paths are relative to the current directory
	Graph string // as in "stdin -> clean -> stdout"; each role but stdin and stdout is the entry of Funcs with its name

	Funcs  Funcs
	Set    map[string]string // values of the file's variables, as with --set
	Stdin  io.Reader         // of a stdin tap; nil = os.Stdin
	Stdout io.Writer         // of a stdout sink; nil = os.Stdout
	Log    *slog.Logger      // nil = warnings and errors go to os.Stderr
}

// Run runs all roles in this process until all input is acked. It returns an error if the result is not complete: a file cannot be
// read, ctx is done first, or a line fails in a role without an edge from its port dead. It keeps nothing for a later run.
func (p Pipeline) Run(ctx context.Context) error {
	defer stderr.Flush(context.WithoutCancel(ctx), logPatience)
	f, err := p.load()
	if err != nil {
		return err
	}
	alone := plan.New((*pipefile.File)(f), plan.RunMode{Place: plan.SingleNode, Machine: assemble.ThisMachine(), Memory: runMemory, Prune: true})
	if err := alone.CheckResponseCache(alone.Roles()...); err != nil {
		return &stream.ConfigError{Err: err}
	}
	n, err := p.node(alone, run.StandaloneConfig(alone.Pipeline(), Config{ID: "run", Memory: runMemory}), alone.Roles(), assemble.BuildRole)
	if err != nil {
		return err
	}
	return run.Run(ctx, run.Config{Plan: alone}, run.InProcess{Node: n})
}

// Join runs the node that [Pipeline.Node] makes. When ctx is done, the node finishes what is in flight and leaves the cluster.
func (p Pipeline) Join(ctx context.Context, cfg Config, roles ...string) error {
	defer stderr.Flush(context.WithoutCancel(ctx), logPatience)
	n, err := p.Node(cfg, roles...)
	if err != nil {
		return err
	}
	return n.Run(ctx)
}

// Node makes a node that serves the named roles, or all roles in Go if none is named. It joins the cluster at cfg.Join, or else begins
// one. As with weir start, the secret is by default that of WEIR_SECRET, and a line that fails is a dead letter in a node's data dir.
func (p Pipeline) Node(cfg Config, roles ...string) (*node.Node, error) {
	f, err := p.load()
	if err != nil {
		return nil, err
	}
	standing := plan.New((*pipefile.File)(f), plan.RunMode{Machine: assemble.ThisMachine(), DataDir: cfg.DataDir != "", Keep: true})
	if len(roles) == 0 {
		roles = standing.GoRoles()
	}
	if secret := os.Getenv("WEIR_SECRET"); cfg.Secret == nil && secret != "" {
		if cfg.Secret, err = hex.DecodeString(secret); err != nil {
			return nil, errors.New("WEIR_SECRET must be 64 hex digits")
		}
	}
	kept, err := node.KeptID(cfg.DataDir)
	if err != nil {
		return nil, err
	}
	cfg.ID, cfg.DeadLetters = cmp.Or(cfg.ID, kept, node.NewID(f.Pipeline.Name)), true
	logged := f.Pipeline
	logged.Basis = standing.Fingerprint().Encode()
	cfg.Pipelines = append(slices.Clone(cfg.Pipelines), logged)
	return p.node(standing, cfg, roles, assemble.BuildAdoptingRole)
}

// node assembles roles of a plan with build, and makes their node.
func (p Pipeline) node(of *plan.Plan, cfg Config, roles []string, build func(*plan.Plan, string, assemble.Env) (node.Role, error)) (n *node.Node, err error) {
	cfg.Log = cmp.Or(cfg.Log, p.log())
	env := assemble.Env{Node: cfg.ID, DataDir: cfg.DataDir, Stdin: p.Stdin, Stdout: p.Stdout, Log: cfg.Log, Funcs: p.Funcs}
	for _, name := range roles {
		role, failed := build(of, of.Pipeline().Name+"/"+name, env)
		if failed != nil {
			return nil, failed
		}
		defer func() { // without a node, nobody else unlocks the file of a sink
			if sink, ok := role.Sink.(io.Closer); ok && err != nil {
				err = errors.Join(err, sink.Close())
			}
		}()
		cfg.Roles = append(slices.Clip(cfg.Roles), role)
	}
	return node.New(cfg)
}

// logPatience is how long the reader of stderr may take nothing before Run and Join return without it.
const logPatience = 5 * time.Second

// stderr keeps a stalled reader of the default log from blocking a node.
var stderr = &terminal.LogQueue{Out: currentStderr{}}

// currentStderr writes to os.Stderr, which a program may replace.
type currentStderr struct{}

func (currentStderr) Write(p []byte) (int, error) { return os.Stderr.Write(p) }

func (p Pipeline) log() *slog.Logger {
	return cmp.Or(p.Log, slog.New(slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: slog.LevelWarn})))
}

// load reads the pipeline, and refuses what weir lint would.
func (p Pipeline) load() (f *spec.File, err error) {
	switch {
	case p.File != "" && p.Text == "" && p.Graph == "":
		f, err = spec.Load(p.File, p.Set)
	case p.Text != "" && p.File == "" && p.Graph == "":
		f, err = spec.Parse("(text)", []byte(p.Text), p.Set)
	case p.Graph != "" && p.File == "" && p.Text == "":
		f, err = fileOf(p.Graph)
	default:
		err = errors.New("a weir.Pipeline needs exactly one of File, Text and Graph")
	}
	if err != nil {
		return nil, err
	}
	for _, problem := range f.Lint() {
		if problem.Severity == spec.SeverityError {
			err = errors.Join(err, errors.New(problem.String()))
		} else {
			p.log().Warn(problem.String())
		}
	}
	return f, err
}

// fileOf makes the pipeline file that a graph stands for. The pipeline is named main.
func fileOf(graph string) (*spec.File, error) {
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
	text, _ := json.Marshal(map[string]any{"pipeline": "main", "graph": graph, "roles": roles}) // texts can be encoded
	return spec.Parse("(graph)", text, nil)
}
