package plan

import (
	"slices"

	"weir/internal/configkey"
	"weir/internal/pipefile"
)

// CheckFile returns all problems of a parsed file. Every subcommand that runs, tests or simulates a file rejects it if
// one of them is an error.
//
// The result must not depend on the subcommand, so CheckFile always plans for a cluster of long-running nodes. That run
// mode takes the file as it is written, whereas others adapt it, for example by reducing each role to one node.
func CheckFile(f *pipefile.File) []Problem {
	p := New(f, RunMode{}) // The zero RunMode means long-running nodes.
	problems := p.Lint()
	// A schedule runs the pipeline repeatedly. Reject it if a role that computes one result from its entire input, such as an
	// aggregate, could not give a correct result in the second and later runs.
	if err := p.CheckSchedule(); err != nil {
		problems = append(problems, Problem{Pos: configkey.Pos{File: f.Position(p.DeclaredRoles()[0]).File}, Severity: SeverityError, Text: err.Error()})
	}
	if err := f.CheckProject(); err != nil {
		problems = append(problems, Problem{Pos: err.Pos, Severity: SeverityError, Text: err.Text})
	}
	return problems
}

// AcceptsRole reports whether the file could run if r replaced the named role. Code that suggests an edit to the user
// calls it first, so that weir never recommends a file that it would reject.
func (p *Plan) AcceptsRole(name string, r pipefile.Role) bool {
	f := p.file.Clone()
	f.Roles[name] = r
	return !slices.ContainsFunc(CheckFile(f), func(problem Problem) bool { return problem.Severity == SeverityError })
}
