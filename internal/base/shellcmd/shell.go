// Package shellcmd reads command lines and says whether they may run on blocks of lines in parallel. It runs nothing and
// opens no file: all of it is pure.
//
// A command treats each line alone if its outputs for the blocks of an input, joined in order, are its output for the
// whole input, and if whole lines in give whole lines out. The table in tools.go says when a known tool does. It lists
// what is allowed, so in doubt a known tool runs once, which is always right.
//
//	grep x | cut -f 2 | sort | ./mine   ->   Each: grep x | cut -f 2   Whole: sort   Unknown: ./mine
package shellcmd

import (
	"fmt"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// Scope is how much of its input a command must see at once.
type Scope int

// The scopes.
const (
	Unknown    Scope = iota // The table does not know the program.
	PerLine                 // It treats each line alone.
	WholeInput              // It must see the whole stream once, in order.
)

// Stage is a part of a pipeline whose commands have one scope.
//
// An Each stage prints nothing for no input, unless it is Concat. Its output ends in a newline if its input does. The
// output of any other stage may end without one, and the next stage must get it so.
type Stage struct {
	Text  string // It runs by sh -c.
	Name  string // The name of its first program, without directories; it may be empty.
	Scope Scope
	Why   string // A phrase that explains the scope, such as "sort needs all lines".

	// Concat marks an Each stage whose output is not lines, as that of gzip. The outputs of blocks are right when they
	// are joined in order, and nothing may cut them or add to them. It must run once for an empty input too.
	Concat bool
	// OK has the exit codes besides 0 that are no failure of a block, as 1 is for grep. One run over all lines would
	// end with such a code only if every block does, or if there is no input.
	OK []int
	// Piped says that a | follows in the same text. The shell ignores the exit code of such a stage.
	Piped bool
	// JSON marks an Each stage that reads JSON values, as jq does. Blocks are right only where no value spans lines.
	// A block that ends within a value fails. One run over that block and all later ones then gives the shell's result.
	JSON bool

	stops   bool // Bad input ends it, so no | may hide its exit code.
	spreads bool // It prints JSON values over several lines.

	squeezes   bool // It would be Each, but for an empty line that it may print at the start of a block.
	dropsEmpty bool // It drops the empty lines, and does nothing else.
}

// SplitStages parses one command line. A plain pipeline a | b | c gives one Stage for each run of commands of one scope.
// Anything else, such as a list, a loop or a subshell, is one Stage. The error is for text that sh cannot parse.
func SplitStages(command string) ([]Stage, error) {
	file, posix, err := parse(command)
	if err != nil {
		return nil, fmt.Errorf("the shell cannot read it: %w", err)
	}
	if !posix || len(file.Stmts) != 1 || hasHereDocument(file) || len(piped(file.Stmts[0])) == 1 {
		s := ofList(file.Stmts)
		if !posix && s.Scope == PerLine {
			s = once(s.Name, "the text is not that of a POSIX shell")
		}
		s.Text = command
		return []Stage{s}, nil
	}
	parts := piped(file.Stmts[0])
	var stages []Stage
	var from uint
	for i, s := range ofPipeline(parts) {
		if last := len(stages) - 1; last >= 0 && joins(stages[last], s) {
			stages[last] = join(stages[last], s)
		} else {
			stages, from = append(stages, s), parts[i].Pos().Offset()
		}
		last := &stages[len(stages)-1]
		last.Text, last.Piped = command[from:], i < len(parts)-1
		if last.Piped {
			last.Text = command[from:parts[i].End().Offset()]
		}
	}
	return stages, nil
}

// ApplyPipelineRules makes Whole, in place, those stages of a pipeline that are Each only when they stand alone. Stages does so
// within one text. Call Chain for a pipeline that is made of several.
func ApplyPipelineRules(stages []Stage) {
	spread := false
	for i := range stages {
		s := &stages[i]
		switch {
		case s.Concat && i < len(stages)-1:
			s.Scope, s.Concat, s.Why = WholeInput, false, "another command reads the bytes that are compressed"
		case s.JSON && spread:
			s.Scope, s.JSON, s.Why = WholeInput, false, "jq reads values that span lines, since an earlier jq has no -c"
		}
		spread = spread || s.spreads
	}
}

// joins reports whether b can run in one shell with a, which stands before it.
func joins(a, b Stage) bool {
	return a.Scope == b.Scope && (a.Scope != PerLine || !a.stops && !b.JSON)
}

// join is the Stage of a | b.
func join(a, b Stage) Stage {
	b.Name, b.spreads = a.Name, a.spreads || b.spreads
	b.squeezes, b.dropsEmpty = false, false
	if !strings.Contains(a.Why, b.Why) {
		a.Why += "; " + b.Why
	}
	b.Why = a.Why
	return b
}

func once(name, why string) Stage { return Stage{Name: name, Scope: WholeInput, Why: why} }

// parse reads the text as a POSIX shell does, or else as bash does, which is sh on some systems.
func parse(text string) (file *syntax.File, posix bool, err error) {
	if file, err = syntax.NewParser(syntax.Variant(syntax.LangPOSIX)).Parse(strings.NewReader(text), ""); err == nil {
		return file, true, nil
	}
	file, err = syntax.NewParser(syntax.Variant(syntax.LangBash)).Parse(strings.NewReader(text), "")
	return file, false, err
}

// piped returns the commands of a plain pipeline, and any other statement alone.
func piped(s *syntax.Stmt) []*syntax.Stmt {
	if b, ok := s.Cmd.(*syntax.BinaryCmd); ok && b.Op == syntax.Pipe && !s.Negated && !s.Background && len(s.Redirs) == 0 {
		return append(piped(b.X), piped(b.Y)...)
	}
	return []*syntax.Stmt{s}
}

// hasHereDocument reports whether a command has text that stands apart from it, behind the pipeline.
func hasHereDocument(file *syntax.File) bool {
	for node := range syntax.Preorder(file) {
		if r, ok := node.(*syntax.Redirect); ok && (r.Op == syntax.Hdoc || r.Op == syntax.DashHdoc) {
			return true
		}
	}
	return false
}
