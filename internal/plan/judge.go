package plan

import (
	"slices"

	"weir/internal/configkey"
	"weir/internal/pipefile"
)

// CheckFile returns what is wrong with a file that was read. Each verb that runs, tests or simulates a file refuses it if one of these is
// an error. So the verdict is the same for all ways to run: it is that for standing nodes, which take the file as it is.
func CheckFile(f *pipefile.File) []Problem {
	p := New(f, RunMode{})
	problems := p.Lint()
	if err := p.CheckSchedule(); err != nil {
		problems = append(problems, Problem{Pos: configkey.Pos{File: f.Position(p.DeclaredRoles()[0]).File}, Severity: SeverityError, Text: err.Error()})
	}
	return problems
}

// AcceptsRole reports whether the file could run with r in the place of a role. Whoever advises an edit asks this first.
func (p *Plan) AcceptsRole(name string, r pipefile.Role) bool {
	f := p.file.Clone()
	f.Roles[name] = r
	return !slices.ContainsFunc(CheckFile(f), func(p Problem) bool { return p.Severity == SeverityError })
}
