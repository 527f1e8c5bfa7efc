package shellcmd

// This file turns a command such as gzip {} into a script that runs it on one line of input. The line never becomes part of
// the script's text. The script reads it into a variable, and each {} is replaced by a quoted reference to that variable.

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

const (
	// readLinePrelude sets $1 to the line. The exported variable also reaches functions and inner shells.
	readLinePrelude = `IFS= read -r WEIR_ARG; export WEIR_ARG; set -- "$WEIR_ARG"; `
	lineReference   = `${WEIR_ARG}`
)

var (
	// placeholderOrEscape matches {}, and any escaped character, so that the brace in \{} starts no placeholder.
	placeholderOrEscape = regexp.MustCompile(`(?s)\\.|\{\}`)
	// parallelPlaceholder matches the other placeholders of GNU parallel for parts of a path.
	parallelPlaceholder = regexp.MustCompile(`\{(\.|/|//|/\.)\}`)
)

// ScriptForLine returns a script for sh -c that reads one line from stdin, and runs command with that line in place of each
// {}. If the command mentions the line nowhere, the line is its last argument.
func ScriptForLine(command string) (string, error) {
	if other := parallelPlaceholder.FindString(command); other != "" {
		return "", fmt.Errorf(`%s is not supported: write "${1%%.*}" for the line without its extension, or "${1##*/}" for its base name`, other)
	}
	script, err := replacePlaceholders(command)
	if err != nil {
		return "", err
	}
	if file, _, err := parseShell(script); err == nil && len(file.Stmts) > 0 && !strings.Contains(script, "WEIR_ARG") && !usesArguments(file) {
		if last := file.Stmts[len(file.Stmts)-1].Cmd; last != nil {
			script = applyEdits(script, []textEdit{{last.End(), last.End(), ` "$1"`}})
		}
	}
	if _, _, err := parseShell(readLinePrelude + script); err != nil {
		return "", errors.New("the line cannot be added to it: write {} where the line belongs")
	}
	return readLinePrelude + script, nil
}

func usesArguments(file *syntax.File) (found bool) {
	syntax.Walk(file, func(n syntax.Node) bool {
		if p, ok := n.(*syntax.ParamExp); ok && p.Param != nil && inList("1 @ *", p.Param.Value) {
			found = true
		}
		return !found
	})
	return found
}

// textEdit replaces a range of a script.
type textEdit struct {
	from, to syntax.Pos
	text     string
}

// applyEdits returns script with the edits, which must not overlap.
func applyEdits(script string, edits []textEdit) string {
	slices.SortFunc(edits, func(a, b textEdit) int { return int(b.from.Offset()) - int(a.from.Offset()) })
	for _, e := range edits {
		script = script[:e.from.Offset()] + e.text + script[e.to.Offset():]
	}
	return script
}

// placeholderRewriter collects the edits that replace the placeholders of a script.
type placeholderRewriter struct {
	script    string
	edits     []textEdit
	rewritten map[syntax.Node]bool // the nodes that an edit covers
	err       error
}

func replacePlaceholders(script string) (string, error) {
	file, _, err := parseShell(script)
	if err != nil {
		return "", fmt.Errorf("the shell cannot parse it: %w", err)
	}
	r := placeholderRewriter{script: script, rewritten: make(map[syntax.Node]bool)}
	syntax.Walk(file, r.visit)
	if r.err != nil {
		return "", r.err
	}
	return applyEdits(script, r.edits), nil
}

func (r *placeholderRewriter) textOf(n syntax.Node) string {
	end := min(n.End().Offset(), uint(len(r.script)))
	return r.script[min(n.Pos().Offset(), end):end]
}

func (r *placeholderRewriter) hasPlaceholder(n syntax.Node) bool {
	return strings.Contains(r.textOf(n), "{}")
}

func (r *placeholderRewriter) replace(n syntax.Node, text string) {
	r.rewritten[n] = true
	if r.hasPlaceholder(n) {
		r.edits = append(r.edits, textEdit{n.Pos(), n.End(), text})
	}
}

func (r *placeholderRewriter) replaceUnescaped(n syntax.Node, reference string) {
	r.replace(n, placeholderOrEscape.ReplaceAllStringFunc(r.textOf(n), func(match string) string {
		return strings.Replace(match, "{}", reference, 1)
	}))
}

func (r *placeholderRewriter) visit(n syntax.Node) bool {
	if r.rewritten[n] || r.err != nil {
		return false
	}
	switch n := n.(type) {
	case *syntax.CallExpr:
		r.err = r.rewriteInnerScript(n)
	case *syntax.Redirect:
		if n.Hdoc != nil && r.hasPlaceholder(n.Hdoc) {
			r.err = errors.New("{} does not work in a here-document: write $1 there")
		}
	case *syntax.DblQuoted:
		for _, part := range n.Parts {
			if _, isLiteral := part.(*syntax.Lit); isLiteral {
				r.replaceUnescaped(part, lineReference)
			}
		}
	case *syntax.SglQuoted:
		r.replace(n, strings.ReplaceAll(r.textOf(n), "{}", `'"`+lineReference+`"'`))
	case *syntax.Lit:
		r.replaceUnescaped(n, `"`+lineReference+`"`)
	}
	return true
}

// rewriteInnerScript handles a call such as sh -c 'gzip {}'. The inner shell must expand the variable itself, or it would
// parse the line as code.
func (r *placeholderRewriter) rewriteInnerScript(call *syntax.CallExpr) error {
	callsShell := false
	for i := 1; i < len(call.Args); i++ {
		previous, arg := call.Args[i-1].Lit(), call.Args[i]
		callsShell = callsShell || inList(shellNames, path.Base(previous))
		isScript := callsShell && dashCFlagPattern.MatchString(previous)
		switch word := unquoteWord(arg); {
		case !r.hasPlaceholder(arg):
		case call.Args[0].Lit() == "eval", isScript && word.mayExpand:
			return errors.New(`a shell would run the line as code: write '"$WEIR_ARG"' in place of {}`)
		case isScript:
			script, err := replacePlaceholders(word.text)
			r.replace(arg, "'"+strings.ReplaceAll(script, "'", `'\''`)+"'")
			return err
		}
	}
	return nil
}
