// Package specfile defines the type in which Go programs hold a pipeline file, and which package node/spec publishes. It is
// a pipefile.File without that type's methods, which are not promised, and with the few that need a plan.
package specfile

import (
	"weir/internal/configkey"
	"weir/internal/pipefile"
	"weir/internal/plan"
)

// A File is a parsed pipeline file with all defaults filled in.
type File pipefile.File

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

func toPublicFile(f *pipefile.File, err error) (*File, error) { return (*File)(f), err }

func (f *File) internalFile() *pipefile.File { return (*pipefile.File)(f) }

// newPlan returns the plan of f for the default run mode: long-running nodes, for which no setting needs adjusting.
func (f *File) newPlan() *plan.Plan { return plan.New(f.internalFile(), plan.RunMode{}) }

// Lint checks all roles, and returns the problems sorted by role.
func (f *File) Lint() []plan.Problem { return f.newPlan().Lint() }

// Unset returns an error for each variable without a value in the named roles, or in all roles if none is named.
func (f *File) Unset(roles ...string) error { return f.internalFile().CheckVariables(roles...) }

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

// Resolve fills in the defaults of each role and Pipeline.Roles, and validates the pipeline. It splits each aggregate
// into two roles, one that computes partial sums and one that adds them up. A non-nil error is of type
// topology.Problems. Parse calls Resolve, so call it only for a File that you built in Go.
func (f *File) Resolve() error { return plan.Resolve(f.internalFile()) }

// Numbers reports whether the records of a tap or a step carry the number of their first line in the input.
func (f *File) Numbers(role string) bool { return f.newPlan().EmitsLineNumbers(role) }
