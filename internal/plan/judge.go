package plan

import (
	"slices"

	"weir/internal/base/keys"
	"weir/internal/pipefile"
)

// Judge returns what is wrong with a file that was read. Each verb that runs, tests or simulates a file refuses it if one of these is
// an error. So the verdict is the same for all ways to run: it is that for standing nodes, which take the file as it is.
func Judge(f *pipefile.File) []Problem {
	p := New(f, Way{})
	problems := p.Lint()
	if err := p.CheckSchedule(); err != nil {
		problems = append(problems, Problem{Pos: keys.Pos{File: f.Place(p.WrittenRoles()[0]).File}, Severity: SeverityError, Text: err.Error()})
	}
	return problems
}

// Accepts reports whether the file could run with r in the place of a role. Whoever advises an edit asks this first.
func (p *Plan) Accepts(name string, r pipefile.Role) bool {
	f := p.file.Clone()
	f.Roles[name] = r
	return !slices.ContainsFunc(Judge(f), func(p Problem) bool { return p.Severity == SeverityError })
}
