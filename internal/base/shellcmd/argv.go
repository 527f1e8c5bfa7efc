package shellcmd

import (
	"path"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// Argv returns the argument list of a stage, which is one command of a shell pipeline, if it can be executed without
// starting a shell. That requires a single program whose arguments are all literal, and whose Scope is PerLine: it
// treats each input line independently, as cut does. For any other stage, Argv returns nil.
func (s Stage) Argv() (argv []string) {
	file, isPOSIX, _ := parseShell(s.Text)
	if s.Scope != PerLine || !isPOSIX || len(file.Stmts) != 1 || strings.Contains(s.Text, "\\\n") || strings.Contains(s.Text, "\r") {
		return nil
	}
	stmt := file.Stmts[0]
	call, isSimple := stmt.Cmd.(*syntax.CallExpr)
	if !isSimple || stmt.Negated || stmt.Background || len(stmt.Redirs) > 0 || len(call.Assigns) > 0 {
		return nil
	}
	for _, arg := range call.Args {
		w := unquoteWord(arg)
		if w.mayExpand || hasUnquotedPattern(arg) {
			return nil
		}
		argv = append(argv, w.text)
	}
	// s.Name is the program that does the work. If the first word differs, it is a wrapper such as exec, which may be a
	// shell builtin.
	if path.Base(argv[0]) != s.Name {
		return nil
	}
	return argv
}

// hasUnquotedPattern reports whether a word has an unquoted character that some shell would expand in combination with
// the other parts of the word.
func hasUnquotedPattern(w *syntax.Word) bool {
	return slices.ContainsFunc(w.Parts, func(part syntax.WordPart) bool {
		lit, ok := part.(*syntax.Lit)
		return ok && strings.ContainsAny(lit.Value, "[{~")
	})
}
