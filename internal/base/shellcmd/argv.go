package shellcmd

import (
	"path"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// Argv returns the argument list of a stage, which is a section of a shell pipeline, if it can be executed without
// starting a shell. For any other stage, Argv returns nil.
//
// The stage must be a single program whose arguments are all literal. Its Scope, which says how much of the input it has
// to see at once, must be PerLine: the program is known to treat each line independently, as cut does.
func (s Stage) Argv() (argv []string) {
	file, isPOSIX, _ := parseShell(s.Text)
	// To be safe, leave any text with a continuation line or a carriage return to the shell.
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
	// s.Name is the program that does the work. The first word can be another one that only starts it, as in "exec cut -f1".
	// That word may be a shell builtin, which cannot run without a shell.
	if path.Base(argv[0]) != s.Name {
		return nil
	}
	return argv
}

// hasUnquotedPattern reports whether a word has an unquoted [, { or ~. Some shells may expand these even if the rest of
// the pattern is in a quoted part of the word, as in {a,"b"}.
func hasUnquotedPattern(w *syntax.Word) bool {
	return slices.ContainsFunc(w.Parts, func(part syntax.WordPart) bool {
		lit, ok := part.(*syntax.Lit)
		return ok && strings.ContainsAny(lit.Value, "[{~")
	})
}
