// Package spec parses pipeline files for Go programs. It converts YAML to a topology.Pipeline, and to the configuration
// of each role.
//
//	enrich.yaml ── Load ──> File ── Pipeline ──> the cluster's Raft log
//	                         └── Roles ──> taps, workers and sinks of this node
//
// Parsing reads only the pipeline file and environment variables. The package never runs a program that the file names,
// starts no goroutine and has no mutable global state.
//
// An invalid file is rejected with an *Error, which has the file name, line and column.
package spec

import (
	"weir/internal/configkey"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/specfile"
)

// A File is a parsed pipeline file with all defaults filled in. Pipeline is its topology.Pipeline, and Roles maps each
// role's name to its settings. Dir is the absolute directory in which programs run, and against which relative paths were
// resolved. Files holds the patterns under the YAML key `files`, which name files that the programs need.
//
// Two methods check a File. Lint returns its problems, sorted by role. Unset returns an error for each variable without a
// value in the named roles, or in all roles if none is named.
type File = specfile.File

// An Error is a problem in a pipeline file. It has the position Pos, and the sentence Text.
type Error = configkey.Error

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
	return specfile.Load(path, overrides)
}

// Parse parses text as the pipeline file called name. Relative paths are resolved against that file's directory. The
// value of ${NAME} comes from overrides, from the environment, or else from the file .env in that directory; a missing
// value is reported only by File.Unset.
func Parse(name string, text []byte, overrides map[string]string) (*File, error) {
	return specfile.Parse(name, text, overrides)
}

// Schema returns the JSON Schema of pipeline files, for use by editors. Parse may still reject a file that satisfies
// it.
func Schema() []byte { return pipefile.Schema() }
