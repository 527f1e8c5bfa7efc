package node

import (
	"io"
	"log/slog"

	"weir/internal/assemble"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/node/job"
	"weir/node/spec"
	"weir/node/tap"
	"weir/node/whole"
	"weir/topology"
)

// AssembleOptions says where a role of a pipeline file runs.
type AssembleOptions struct {
	Node    topology.NodeID // stands for {node} in the names of files
	DataDir string          // keeps the input of roles that need all of it; "" = a temporary directory does
	Stdin   io.Reader       // of a stdin tap; nil = os.Stdin
	Stdout  io.Writer       // of a stdout sink; nil = os.Stdout
	Keep    bool            // a sink renames the file of an earlier run; false: the sink replaces the file
	Log     *slog.Logger    // nil = discard
	Funcs   funcFinder      // a Funcs: the code of roles with the key go; nil: such roles are refused

	// Memory is that of each node, in bytes, if all nodes of the pipeline are in this process and have these options; else 0. Taps then
	// fit their blocks to the input and the machine.
	Memory int64

	// Prune lets roles leave out the fields that no later step reads. Set it only if one node runs all roles as they were assembled, and
	// keeps no dead letters. It has no effect with a DataDir.
	Prune bool

	// Together says that the caller's sinks keep the records of each source together, as that of weir mapreduce does. A role of mode
	// whole then passes on its result to the byte, also if it has several nodes.
	Together bool

	// Spread fits the blocks of a tap to the workers of a cluster, in a run that is never resumed; nil: nothing does.
	Spread *tap.Spread

	// Whole lets the simulator change the settings of a whole role, such as its disk; nil: nothing does.
	Whole interface{ Adapt(*whole.Config) }
}

// Assemble makes a role of f, named "role" or "pipeline/role". Its error is a *stream.ConfigError where a program cannot be run.
// When Assemble returns, the file of a sink is open, locked and unchanged. The node that runs the role closes it.
// The Role of an aggregate has its total in With. A pipeline with a schedule needs Adopting, since a tap lists its input only once.
func Assemble(f *spec.File, role string, opt AssembleOptions) (Role, error) {
	return assemble.BuildRole(opt.plan(f), role, opt.env())
}

// Adopting is Assemble for a role that behaves as the cluster's pipeline says, whatever f says: see spec.File.Adopt. The node may
// assemble such a role again, so changes that the caller makes to the Role do not last. It does so for each run of a schedule.
func Adopting(f *spec.File, role string, opt AssembleOptions) (Role, error) {
	return assemble.BuildAdoptingRole(opt.plan(f), role, opt.env())
}

func (opt AssembleOptions) plan(f *spec.File) *plan.Plan {
	return plan.New((*pipefile.File)(f), plan.RunMode{
		Machine: assemble.ThisMachine(), DataDir: opt.DataDir != "", Keep: opt.Keep,
		Memory: opt.Memory, Spread: opt.Spread != nil, Prune: opt.Prune, Together: opt.Together,
	})
}

func (opt AssembleOptions) env() assemble.Env {
	env := assemble.Env{Node: opt.Node, DataDir: opt.DataDir, Stdin: opt.Stdin, Stdout: opt.Stdout, Log: opt.Log, Spread: opt.Spread, Whole: opt.Whole}
	if opt.Funcs != nil {
		env.Funcs = opt.Funcs.all()
	}
	return env
}

// exec makes a role of a command that the log has. Only weir mapreduce of an earlier release puts one there. Its files are gone when the role ends.
func (n *Node) exec(p topology.Pipeline, r topology.Role) (Role, error) {
	made := spec.Role{Sh: r.Sh, Mode: r.Kind, Records: r.Records, OK: spec.DefaultOK(nil, r.Sh), Order: r.Gather == topology.GatherOrder}
	f := &spec.File{Pipeline: p, Roles: map[string]spec.Role{r.Name: made}}
	return Assemble(f, p.Name+"/"+r.Name, AssembleOptions{Node: n.self.ID, Log: n.log, Together: true})
}

// process makes a role of a pipeline of registered processors.
func (n *Node) process(p topology.Pipeline, r topology.Role) (Role, error) {
	made := Role{Name: p.Name + "/" + r.Name}
	switch {
	case r.Jobs != nil:
		made.Tap = new(job.Tap)
	case r.Kind == topology.KindSink:
		made.Sink = new(job.Sink)
	default:
		made.Handler = n.processors.Handler(p, r)
	}
	return made, nil
}
