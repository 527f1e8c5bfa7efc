package node

import (
	"io"
	"log/slog"

	"weir/internal/assemble"
	"weir/internal/base/shellcmd"
	"weir/internal/connector/drivers"
	"weir/internal/jobs"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/specfile"
	"weir/internal/whole"
	"weir/topology"
)

// AssembleOptions describes the environment in which a role of a pipeline file runs. To assemble a role here means to
// build it from its definition, and has nothing to do with merging records. See [Assemble].
type AssembleOptions struct {
	Node    topology.NodeID // replaces {node} in file names
	DataDir string          // where whole-input roles and aggregates collect their input; "" = a temporary directory
	Stdin   io.Reader       // input of a stdin tap; nil = os.Stdin
	Stdout  io.Writer       // output of a stdout sink; nil = os.Stdout
	// Keep preserves the output of an earlier run: a sink renames that file instead of replacing it.
	Keep  bool
	Log   *slog.Logger // nil = discard
	Funcs Funcs        // the code for roles that have the key `go`; nil rejects such roles

	// Prune is an optimization that lets roles omit the JSON fields that no later step reads. Set it only if a single node
	// runs all roles as Assemble returned them, and stores no dead letters, which would lack those fields. It has no effect
	// with a DataDir.
	Prune bool

	// Together is the caller's promise that its sinks store each result contiguously, with no records of another source
	// in between, as the sink of weir mapreduce does. A role in `mode: whole` can then pass on its program's output byte
	// for byte, even if it runs on several nodes.
	Together bool

	// Whole is a hook with which tests change the settings of a role in `mode: whole`, such as its disk. It may be nil.
	Whole interface{ Adapt(*whole.Config) }
}

// Assemble builds a runnable Role, for use in Config.Roles, from its definition in the pipeline file f. The role is
// named "role" or "pipeline/role". The error is a *stream.ConfigError if the role's program cannot be run.
//
// When Assemble returns, the output file of a sink is open and locked but not yet modified. The node that runs the
// role closes it. An aggregate consists of two roles: one computes partial results, and the other their total. The
// second is in the field With of the returned Role, which lists companion roles that the node must run too.
//
// A pipeline with a cron schedule needs weir.Pipeline.Join instead. A tap lists its input only once, so it has to be
// rebuilt for each run in order to find new input.
func Assemble(f *specfile.File, role string, opt AssembleOptions) (Role, error) {
	drivers.Register()
	return assemble.BuildRole(opt.buildPlan(f), role, opt.buildEnv())
}

func (opt AssembleOptions) buildPlan(f *specfile.File) *plan.Plan {
	return plan.New((*pipefile.File)(f), plan.RunMode{
		Machine: assemble.ThisMachine(), DataDir: opt.DataDir != "", Keep: opt.Keep,
		Prune: opt.Prune, Together: opt.Together,
	})
}

func (opt AssembleOptions) buildEnv() assemble.Env {
	return assemble.Env{
		Node: opt.Node, DataDir: opt.DataDir, Stdin: opt.Stdin, Stdout: opt.Stdout, Log: opt.Log, Funcs: opt.Funcs, Whole: opt.Whole,
	}
}

// buildCommandRole builds a role from a shell command that is stored in the Raft log. Only weir mapreduce of an
// earlier release stores commands that way. The role's files are temporary, and are deleted when the role stops.
func (n *Node) buildCommandRole(p topology.Pipeline, r topology.Role) (Role, error) {
	// Recreate the role's entry of a pipeline file. Sh is the shell command, Records is the framing, and OK lists the exit
	// codes that count as success. Order is set if the role must receive its records in source order.
	roleSpec := pipefile.Role{Sh: r.Sh, Mode: r.Kind, Records: r.Records, OK: shellcmd.DefaultOKCodes(nil, r.Sh), Order: r.Assembly == topology.AssemblyOrder}
	f := &specfile.File{Pipeline: p, Roles: map[string]pipefile.Role{r.Name: roleSpec}}
	return Assemble(f, p.Name+"/"+r.Name, AssembleOptions{Node: n.self.ID, Log: n.log, Together: true})
}

// buildProcessorRole builds a role of a pipeline that is served by processors, which are HTTP workers that register
// themselves with a node. The role is the tap that emits jobs, the sink that receives their results, or a handler that
// passes records to the processors.
func (n *Node) buildProcessorRole(p topology.Pipeline, r topology.Role) (Role, error) {
	role := Role{Name: p.Name + "/" + r.Name}
	switch {
	case r.Jobs != nil: // only the tap that emits jobs has settings for them
		role.Tap = new(jobs.Tap)
	case r.Kind == topology.KindSink:
		role.Sink = new(jobs.Sink)
	default:
		role.Handler = n.processors.Handler(p, r)
	}
	return role, nil
}
