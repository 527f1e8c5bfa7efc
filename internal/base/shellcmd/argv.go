package shellcmd

import (
	"path"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// Argv returns the words of a stage that needs no shell: one tool that treats each line alone, with literal words. For any other it returns nil.
func (s Stage) Argv() (argv []string) {
	file, posix, _ := parse(s.Text)
	if s.Scope != PerLine || !posix || len(file.Stmts) != 1 || strings.Contains(s.Text, "\\\n") || strings.Contains(s.Text, "\r") {
		return nil
	}
	stmt := file.Stmts[0]
	call, simple := stmt.Cmd.(*syntax.CallExpr)
	if !simple || stmt.Negated || stmt.Background || len(stmt.Redirs) > 0 || len(call.Assigns) > 0 {
		return nil
	}
	for _, arg := range call.Args {
		w := wordOf(arg)
		if w.expands || hasBarePattern(arg) {
			return nil
		}
		argv = append(argv, w.text)
	}
	if path.Base(argv[0]) != s.Name { // A wrapper may be built into the shell.
		return nil
	}
	return argv
}

// hasBarePattern reports whether a word has a character outside quotes that some shell expands together with the word's other parts.
func hasBarePattern(w *syntax.Word) bool {
	return slices.ContainsFunc(w.Parts, func(part syntax.WordPart) bool {
		lit, ok := part.(*syntax.Lit)
		return ok && strings.ContainsAny(lit.Value, "[{~")
	})
}
