package plan

import (
	"slices"

	"weir/internal/configkey"
	"weir/internal/pipefile"
)

// CheckFile returns all problems of a parsed file. Every subcommand that runs, tests or simulates a file rejects it if
// one of them is an error. To give the same result for all run modes, CheckFile always checks the plan for a cluster of
// long-running nodes, because that mode uses the file unmodified.
func CheckFile(f *pipefile.File) []Problem {
	p := New(f, RunMode{}) // The zero RunMode means long-running nodes.
	problems := p.Lint()
	// A pipeline that runs on a schedule must be able to produce correct totals in its later runs.
	if err := p.CheckSchedule(); err != nil {
		problems = append(problems, Problem{Pos: configkey.Pos{File: f.Position(p.DeclaredRoles()[0]).File}, Severity: SeverityError, Text: err.Error()})
	}
	return problems
}

// AcceptsRole reports whether the file could run if r replaced the named role. Code that suggests an edit to the user
// calls it first, so that weir never recommends a file that it would reject.
func (p *Plan) AcceptsRole(name string, r pipefile.Role) bool {
	f := p.file.Clone()
	f.Roles[name] = r
	return !slices.ContainsFunc(CheckFile(f), func(p Problem) bool { return p.Severity == SeverityError })
}
