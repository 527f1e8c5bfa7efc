// Package spec parses pipeline files for Go programs. It converts YAML to a topology.Pipeline, and to the configuration
// of each role.
//
//	enrich.yaml ── Load ──> File ── Pipeline ──> the cluster's Raft log
//	                         └── Roles ──> taps, workers and sinks of this node
//
// Parsing reads only the pipeline file and environment variables. The package never runs a program that the file names,
// starts no goroutine and has no mutable global state. Only File.Ship accesses other files, in order to list those
// that a program uses.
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
// Unshared is true if the role states `shared: false`.
//
// Resources is what one process of a program needs: CPUs and GPUs in thousandths, and Memory in bytes.
//
// File.Resolve sets five more fields:
//
//   - AnyRecords is true if the role's framing, the field Records, could be either lines or blocks.
//   - Expires is true for a dedupe step with unbounded input, whose keys may therefore expire.
//   - Feeds describes, for a stateful step, how event time advances in each upstream role.
//   - FunctionFields has, for a lookup or a converter of slices, the fields that may reach a function without their types.
//   - GetsTextColumns is true for a step downstream of CSV or parse, whose values have no types.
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
// roles into f.Pipeline. It returns the patterns of the files that those nodes need.
func (f *File) Ship() (patterns []string, err error) {
	for name := range f.Roles {
		if f.internalFile().IsShippable(name) {
			patterns = append(patterns, f.internalFile().RequiredFiles(name)...)
		}
	}
	return configkey.SortedUnique(patterns), plan.Ship(f.internalFile())
}

// Variables returns the values that this process has for the variables of a role. They may be secret.
func (f *File) Variables(role string) map[string]string { return f.internalFile().Variables(role) }

// GoRoles returns the roles that run user-supplied Go code, which are those with the key "go".
func (f *File) GoRoles() []string { return f.newPlan().GoRoles() }

// Numbers reports whether the records of a tap or a step carry the number of their first line in the input.
func (f *File) Numbers(role string) bool { return f.newPlan().EmitsLineNumbers(role) }
