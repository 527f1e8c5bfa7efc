// Package spec reads the pipeline file: YAML to a topology.Pipeline and to what each role does.
//
// It never runs or opens anything the file names. Load reads the one file and variables of the environment, and Needs lists
// files. It starts no goroutine and keeps no state.
//
//	enrich.yaml ── Load ──> File ── Pipeline ──> the cluster's log
//	                           └── Roles ──> taps, workers and sinks of this node
//
// It refuses with an *Error, which has file, line and column. What is planned and not there yet is a *NotYetError.
package spec

import (
	"weir/internal/configkey"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/topology"
)

// File is a pipeline file that was read, with all defaults filled in. Pipeline is its topology.Pipeline, and Roles has each Role by its
// name. Dir is absolute: programs run there, and relative paths were joined to it. Files has the patterns of the key files.
type File pipefile.File

// Role is what a role does. Exactly one of Exec, Sh, HTTP, Step, Tap, Sink and Merge is set, and a program may have a Merge too.
// Env, Files, Document, Order, Mode, Nodes, Capacity, Procs, OK, Every, Zone, Deadline, Attempts, Backoff, Rate, Needs, Records, Send,
// Origin, Shared, Takeover, Batch, Speculate, Remember and Copies are the keys of a role, and their zero values are the defaults. Rate
// counts per second. Block fixes the bytes of a tap's blocks. Local says that all its nodes are in one process. Resolve sets AnyRecords,
// Expires and Feeds.
type Role = pipefile.Role

// Merge says how the parts of a record become one. As is object, array, text, or parts for a program. Conflict makes two values of one
// member an error, Sep stands between texts, Any needs no part from each branch, and Timeout bounds the wait for one.
type Merge = pipefile.Merge

// Remember has in MaxAge the time after which the stored answers of a role expire. 0 means never.
type Remember = pipefile.Remember

// Backoff has in Min the first pause between two attempts of a record, and in Max the longest. The zero value is the node's default.
type Backoff = pipefile.Backoff

// Problem is something in a File that is valid and works badly. Pos is the place of the name of Role, Severity says whether the pipeline
// may run, and Text is one sentence that names the role.
type Problem = plan.Problem

// Severity says whether a pipeline may run in spite of a Problem.
type Severity = plan.Severity

// The severities.
const (
	SeverityError   = plan.SeverityError   // it must not run
	SeverityWarning = plan.SeverityWarning // it may surprise
)

// Load reads the file at path as Parse does.
func Load(path string, set map[string]string) (*File, error) {
	return exported(pipefile.Load(path, set, plan.Resolve))
}

// Parse reads text as the pipeline file called name, in whose directory relative paths begin. The
// values of ${NAME} come from set, then from the environment: see Unset.
func Parse(name string, text []byte, set map[string]string) (*File, error) {
	return exported(pipefile.Parse(name, text, set, plan.Resolve))
}

// Schema returns the JSON Schema of pipeline files, for editors. A file that it accepts may still be wrong: Parse has the last word.
func Schema() []byte { return pipefile.Schema() }

// Command returns a File of one role that runs a program and has no settings of its own: see Adopt.
func Command(pipeline, role string, argv []string, procs int) *File {
	return (*File)(pipefile.FromCommand(pipeline, role, argv, procs))
}

// Shipped returns a File by which a role with a Spec can be assembled. If the role has variables, it calls values for them once.
func Shipped(p topology.Pipeline, name, dir string, values func(names []string) (map[string]string, error)) (*File, error) {
	return exported(pipefile.FromShippedRole(p, name, dir, values))
}

func exported(f *pipefile.File, err error) (*File, error) { return (*File)(f), err }

func (f *File) file() *pipefile.File { return (*pipefile.File)(f) }

func (f *File) plan() *plan.Plan { return plan.New(f.file(), plan.RunMode{}) }

// Resolve fills in the defaults of each role, and Pipeline.Roles, and validates the pipeline. It makes two roles of each aggregate: see
// Total. Its error is topology.Problems. Parse calls it; call it for a File that you made in Go.
func (f *File) Resolve() error { return plan.Resolve(f.file()) }

// Lint returns the problems, sorted by role.
func (f *File) Lint() []Problem { return f.plan().Lint() }

// Unset returns an error for each variable without a value in the named roles, or in all if none is named.
func (f *File) Unset(roles ...string) error { return f.file().CheckVariables(roles...) }

// OnOneNode changes the file so that one node with so many CPUs can serve it all.
func (f *File) OnOneNode(cpus int) { plan.AdaptToSingleNode(f.file(), cpus) }

// Adopt returns the file with a role that behaves as the cluster's pipeline p says, or f itself if the role needs no change. It fails if
// the role's program is written for other answers than p expects.
func (f *File) Adopt(p topology.Pipeline, name string) (*File, error) {
	own := f.plan()
	adopted, err := own.Adopt(p, name)
	switch {
	case err != nil:
		return nil, err
	case adopted == own:
		return f, nil
	}
	return (*File)(adopted.File()), nil
}

// Ship makes f a pipeline for the nodes with --allow-exec, and returns the patterns of the files that they need: see Needs.
func (f *File) Ship() (patterns []string, err error) {
	for name := range f.Roles {
		if f.file().IsShippable(name) {
			patterns = append(patterns, f.Needs(name)...)
		}
	}
	return configkey.SortedUnique(patterns), plan.Ship(f.file())
}

// Needs returns the patterns, relative to Dir, of the files that the program or the lookup of a role needs.
func (f *File) Needs(role string) []string { return f.file().RequiredFiles(role) }

// Digests returns a hash for each entry of Needs, and for a program or script of the user's that the role names by another path.
func (f *File) Digests(role string) map[string]string { return f.file().FileDigests(role) }

// Program is a hash of what a role runs, as it is written: 16 hex digits, or "" where the file has no such role.
func (f *File) Program(role string) string { return f.file().ProgramHash(role) }

// Variables returns the values that this process has for the variables of a role. They may be secret.
func (f *File) Variables(role string) map[string]string { return f.file().Variables(role) }

// Place is where the file names a role; the zero value where there is no text.
func (f *File) Place(role string) Pos { return f.file().Position(role) }

// Total returns the role that adds up the partial sums of an aggregate; "" where the role is no aggregate.
func (f *File) Total(role string) string { return f.file().TotalOf(role) }

// Written returns the graph and the keys of its edges as the file has them, where an aggregate is one role.
func (f *File) Written() (topology.Graph, []topology.EdgeKey) { return f.plan().DeclaredGraph() }

// GoRoles returns the names of the roles with the key go.
func (f *File) GoRoles() []string { return f.plan().GoRoles() }

// Divides reports whether the file asks that the nodes of a tap divide its input: by nodes above 1, or by shared.
func (f *File) Divides(role string) bool { return f.file().PartitionsInput(role) }

// Endless reports whether a tap of the pipeline never ends.
func (f *File) Endless() bool { return f.plan().Endless() }

// FeedsWhole reports whether a role of mode whole or an aggregate is downstream of a role.
func (f *File) FeedsWhole(role string) bool { return f.plan().FeedsWholeInputRole(role) }

// MergesLines reports whether blocks of lines come to a merge.
func (f *File) MergesLines(merge string) bool { return f.plan().MergeReceivesBlocks(merge) }

// Numbers reports whether the records of a tap or a step say where in the input they begin.
func (f *File) Numbers(role string) bool { return f.plan().EmitsLineNumbers(role) }

// ReadsJSON reports whether a role directly downstream of a role takes each of its lines for a JSON document.
func (f *File) ReadsJSON(role string) bool { return f.plan().FeedsJSONReader(role) }

// SkipsBlanks reports whether a tap leaves out its blank lines, since they would be in the way of a merge of JSON.
func (f *File) SkipsBlanks(role string) bool { return f.plan().SkipsBlankLines(role) }

// S3Series returns the addresses of the sinks that write numbered objects, which no tap of the pipeline reads.
func (f *File) S3Series() []string { return f.plan().NumberedObjectOutputs() }
