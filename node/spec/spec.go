// Package spec parses pipeline files for Go programs. It converts YAML to a topology.Pipeline, and to the configuration
// of each role.
//
//	enrich.yaml ── Load ──> File ── Pipeline ──> the cluster's Raft log
//	                         └── Roles ──> taps, workers and sinks of this node
//
// Parsing reads only the pipeline file and environment variables. The package never runs a program that the file names,
// starts no goroutine and has no mutable global state. Only File.Needs, File.Ship and File.Digests access other files,
// in order to list or hash the files that a program uses.
//
// An invalid file is rejected with an *Error, which has the file name, line and column. A feature that is planned but
// not yet implemented causes a *NotYetError.
package spec

import (
	"weir/internal/configkey"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/topology"
)

// A File is a parsed pipeline file with all defaults filled in. Pipeline is its topology.Pipeline, and Roles maps each
// role's name to its Role. Dir is the absolute directory in which programs run, and against which relative paths were
// resolved. Files holds the patterns under the YAML key `files`, which name files that the programs need.
type File pipefile.File

// A Role is the configuration of one vertex of the pipeline's graph. Exactly one of Exec, Sh, HTTP, Step, Tap, Sink and
// Merge is set, except that a role with a program may also have a Merge. With a Function, Exec is only its file or module.
//
// Env, Files, Document, Order, Mode, Nodes, Capacity, Procs, OK, Every, Zone, Deadline, Attempts, Backoff, Rate, Needs,
// Records, Rows, Send, Origin, Shared, Takeover, Batch, Speculate, Idempotent, Remember, Body, Accept, InputPath, OutputFiles,
// Threads, Outage and Copies hold the settings that a role has in the pipeline file, which docs/reference/pipeline.md
// describes. Their zero values select the defaults. Rate is per second.
// The file cannot set two other fields: Block, which fixes the size in bytes of a tap's blocks, and Local, which is true
// if all nodes of the role are in one process. Endless is set for a shipped role whose pipeline has an unbounded tap.
//
// Resources is what one process of a program needs: CPUs and GPUs in thousandths, and Memory in bytes.
//
// File.Resolve sets three more fields:
//
//   - AnyRecords is true if the role's framing, the field Records, could be either lines or blocks.
//   - Expires is true for a dedupe step with unbounded input, whose keys may therefore expire.
//   - Feeds describes, for a stateful step, how event time advances in each upstream role.
type Role = pipefile.Role

// Merge configures how the results that several branches produced from one record are combined. The field As is the form
// of the result: "object", "array", "text", or "parts" if the role's program combines them. If Conflict is set, two
// different values for one JSON member are an error. Sep is the separator between texts. If Any is set, a result is
// emitted even if a branch produced nothing. Timeout limits the wait for a branch.
type Merge = pipefile.Merge

// Remember configures the response cache of a role. MaxAge is the time after which a cached response expires, and 0
// means never.
type Remember = pipefile.Remember

// Backoff holds the first (Min) and the longest (Max) delay between two attempts of a record. The zero value selects
// the node's default.
type Backoff = pipefile.Backoff

// An Error is a problem in a pipeline file. It has the position Pos, and the sentence Text.
type Error = configkey.Error

// A NotYetError reports the use of a planned feature, What, that this release does not implement.
type NotYetError = configkey.NotYetError

// Pos is a position in a pipeline file, with the fields File, Line and Col.
type Pos = configkey.Pos

// A Problem is a lint finding: something in a File that is valid but works badly. Role is the affected role, and Pos is
// the position of its name. Severity indicates whether the pipeline may run, and Text is one sentence that names the
// role.
type Problem = plan.Problem

// Severity indicates whether a pipeline may run despite a Problem.
type Severity = plan.Severity

// The severities.
const (
	SeverityError   = plan.SeverityError   // The pipeline must not run.
	SeverityWarning = plan.SeverityWarning // The pipeline may run, but may not do what the user expects.
)

// Load reads the file at path and parses it like Parse.
func Load(path string, overrides map[string]string) (*File, error) {
	return toPublicFile(pipefile.Load(path, overrides, plan.Resolve))
}

// Parse parses text as the pipeline file called name. Relative paths are resolved against that file's directory. The
// value of ${NAME} comes from overrides, from the environment, or else from the file .env in that directory; a missing
// value is reported only by File.Unset.
func Parse(name string, text []byte, overrides map[string]string) (*File, error) {
	return toPublicFile(pipefile.Parse(name, text, overrides, plan.Resolve))
}

// Schema returns the JSON Schema of pipeline files, for use by editors. Parse may still reject a file that satisfies
// it.
func Schema() []byte { return pipefile.Schema() }

// Command returns a File with a single role that runs argv. The role has no settings of its own, and gets them from the
// cluster through File.Adopt.
func Command(pipeline, role string, argv []string, procs int) *File {
	return (*File)(pipefile.FromCommand(pipeline, role, argv, procs))
}

// Shipped returns a File from which a shipped role can be assembled, on a node that lacks the pipeline file; see
// File.Ship. If the role uses variables, values is called once to get them.
func Shipped(p topology.Pipeline, role, dir string, values func(names []string) (map[string]string, error)) (*File, error) {
	return toPublicFile(pipefile.FromShippedRole(p, role, dir, values))
}

func toPublicFile(f *pipefile.File, err error) (*File, error) { return (*File)(f), err }

func (f *File) internalFile() *pipefile.File { return (*pipefile.File)(f) }

// newPlan returns the plan of f for the default run mode: long-running nodes, for which no setting needs adjusting.
func (f *File) newPlan() *plan.Plan { return plan.New(f.internalFile(), plan.RunMode{}) }

// Resolve fills in the defaults of each role and Pipeline.Roles, and validates the pipeline. It splits each aggregate
// into two roles, one that computes partial sums and one that adds them up. A non-nil error is of type
// topology.Problems. Parse calls Resolve, so call it only for a File that you built in Go.
func (f *File) Resolve() error { return plan.Resolve(f.internalFile()) }

// Lint checks all roles, and returns the problems sorted by role.
func (f *File) Lint() []Problem { return f.newPlan().Lint() }

// Unset returns an error for each variable without a value in the named roles, or in all roles if none is named.
func (f *File) Unset(roles ...string) error { return f.internalFile().CheckVariables(roles...) }

// OnOneNode modifies the file so that one node with the given number of CPUs can serve all roles.
func (f *File) OnOneNode(cpus int) { plan.AdaptToSingleNode(f.internalFile(), cpus) }

// Adopt returns a copy of f in which the role uses the settings of the cluster's pipeline p, or f itself if the role
// needs no change. It fails if p differs in a setting that determines how the role's program must respond to its input,
// such as the key "mode", because a program is written for one such protocol.
func (f *File) Adopt(p topology.Pipeline, role string) (*File, error) {
	local := f.newPlan()
	if _, err := local.File().Adopt(p, role); err != nil { // Unlike a node, the caller may have state of its own step.
		return nil, err
	}
	adopted, err := local.Adopt(p, role)
	switch {
	case err != nil:
		return nil, err
	case adopted == local:
		return f, nil
	}
	return (*File)(adopted.File()), nil
}

// Ship prepares f to run on nodes that were started with --allow-exec and lack the pipeline file, by serializing its
// roles into f.Pipeline. It returns the patterns of the files that those nodes need; see Needs.
func (f *File) Ship() (patterns []string, err error) {
	for name := range f.Roles {
		if f.internalFile().IsShippable(name) {
			patterns = append(patterns, f.Needs(name)...)
		}
	}
	return configkey.SortedUnique(patterns), plan.Ship(f.internalFile())
}

// Needs returns the patterns, relative to Dir, of the files that a role's program or lookup step requires.
func (f *File) Needs(role string) []string { return f.internalFile().RequiredFiles(role) }

// Digests returns a content hash for each entry of Needs, and for any program or script of the user that the role names
// by another path.
func (f *File) Digests(role string) map[string]string { return f.internalFile().FileDigests(role) }

// Program returns the program hash of a role: 16 hex digits that identify what it runs, computed from the file as
// written. It returns "" if the file has no such role.
func (f *File) Program(role string) string { return f.internalFile().ProgramHash(role) }

// Variables returns the values that this process has for the variables of a role. They may be secret.
func (f *File) Variables(role string) map[string]string { return f.internalFile().Variables(role) }

// Place returns the position at which the file declares a role, or the zero value if the File has no source text.
func (f *File) Place(role string) Pos { return f.internalFile().Position(role) }

// Total returns the name of the generated role that adds up the partial sums of an aggregate, or "" if role is not an
// aggregate.
func (f *File) Total(role string) string { return f.internalFile().TotalOf(role) }

// Written returns the graph and the routing keys of its edges as the user declared them, with each aggregate as a
// single role.
func (f *File) Written() (topology.Graph, []topology.EdgeKey) { return f.newPlan().DeclaredGraph() }

// GoRoles returns the roles that run user-supplied Go code, which are those with the key "go".
func (f *File) GoRoles() []string { return f.newPlan().GoRoles() }

// Divides reports whether the file requests that the nodes of a tap partition its input. It does so if the tap has the
// key "shared", or if its key "nodes" is above 1.
func (f *File) Divides(role string) bool { return f.internalFile().PartitionsInput(role) }

// Endless reports whether the pipeline is unbounded, which means that at least one of its taps never ends.
func (f *File) Endless() bool { return f.newPlan().Endless() }

// FeedsWhole reports whether an aggregate or a program in `mode: whole` is downstream of a role.
func (f *File) FeedsWhole(role string) bool { return f.newPlan().FeedsWholeInputRole(role) }

// MergesLines reports whether a merge receives blocks, which are records of many lines.
func (f *File) MergesLines(merge string) bool { return f.newPlan().MergeReceivesBlocks(merge) }

// Numbers reports whether the records of a tap or a step carry the number of their first line in the input.
func (f *File) Numbers(role string) bool { return f.newPlan().EmitsLineNumbers(role) }

// ReadsJSON reports whether a role directly downstream of role parses each line as a JSON document.
func (f *File) ReadsJSON(role string) bool { return f.newPlan().FeedsJSONReader(role) }

// SkipsBlanks reports whether a tap drops its blank lines. It does so if they would reach a merge of JSON, where some
// branches would have output for a blank line and others would not, and no other role treats them as data.
func (f *File) SkipsBlanks(role string) bool { return f.newPlan().SkipsBlankLines(role) }

// S3Series returns the addresses of the sinks that write a numbered series of S3 objects. The pipeline's taps skip these
// objects, so that it does not read its own output.
func (f *File) S3Series() []string { return f.newPlan().NumberedObjectOutputs() }
