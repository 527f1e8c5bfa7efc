package shellcmd

// This file turns a command such as gzip {} into a script that runs it on one line of input. The line never becomes part of
// the script's text. The script reads it into a variable, and each {} is replaced by a quoted reference to that variable.
//
// That keeps the line from this shell, but not from a program that runs one of its arguments as code, as flock -c, ssh and awk
// do. Nothing says which programs those are, so the rule concerns the argument: it may have a {} only if the rest of it has no
// syntax. The exceptions are the shell's own commands, whose treatment of the argument is known.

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
	// lineReference fails in an inner shell that has not inherited the variable, as after sudo or ssh.
	lineReference = `${WEIR_ARG?}`
	// codeSyntax has the characters that separate or quote the words of a script.
	codeSyntax = " \t\n;|<>()'\"`"
)

var (
	// placeholderOrEscape matches {}, and any escaped character, so that the brace in \{} starts no placeholder.
	placeholderOrEscape = regexp.MustCompile(`(?s)\\.|\{\}`)
	// parallelPlaceholder matches the other placeholders of GNU parallel, such as {.}, {#}, {1} and {= perl =}, but not ${1}.
	parallelPlaceholder = regexp.MustCompile(`(?s)(?:^|[^$\\])(\{(?:-?\d*[./#%+]+|-?1|-?\d*=.*?=)\})`)
	// columnPlaceholder matches those for further columns. In quotes, such text is more likely part of a regular expression.
	columnPlaceholder = regexp.MustCompile(`(?:^|[^$\\])(\{-?[1-9]\d*\})`)
)

// ScriptForLine returns a script for sh -c that reads one line from stdin, and runs command with that line in place of each
// {}. If the command mentions the line nowhere, the line is its last argument.
func ScriptForLine(command string) (string, error) {
	if err := rejectPlaceholder(parallelPlaceholder, command); err != nil {
		return "", err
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

// rejectPlaceholder returns an error if text has a placeholder that is the first group of pattern.
func rejectPlaceholder(pattern *regexp.Regexp, text string) error {
	match := pattern.FindStringSubmatch(text)
	if match == nil {
		return nil
	}
	return fmt.Errorf(`%s is not supported: write {} for the line, "${1%%.*}" for it without its extension, "${1##*/}" for its base name, `+
		`or $WEIR_SLOT for the number of the process; for literal braces, write \{ and \} outside quotes`, match[1])
}

func usesArguments(file *syntax.File) bool {
	return hasNode(file, func(p *syntax.ParamExp) bool { return p.Param != nil && inList("1 @ *", p.Param.Value) })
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
		r.err = r.visitCall(n)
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
		r.err = rejectPlaceholder(columnPlaceholder, r.textOf(n))
		r.replaceUnescaped(n, `"`+lineReference+`"`)
	}
	return true
}

// visitCall rejects the arguments in which the line might run as code, and rewrites the script of sh -c. That inner shell must
// expand the variable itself.
func (r *placeholderRewriter) visitCall(call *syntax.CallExpr) error {
	scriptIndex := indexOfShellScript(call.Args)
	for i := 1; i < len(call.Args); i++ {
		program, arg := call.Args[0].Lit(), call.Args[i]
		switch word := unquoteWord(arg); {
		case i == scriptIndex && !word.mayExpand && strings.Contains(word.text, "{"):
			script, err := replacePlaceholders(word.text)
			if err != nil {
				return err
			}
			r.replace(arg, "'"+strings.ReplaceAll(script, "'", `'\''`)+"'")
		case !r.hasPlaceholder(arg), inList("echo printf", program):
		case program == "eval", i == scriptIndex:
			return errors.New(`a shell would run the line as code: write '"$WEIR_ARG"' in place of {}`)
		case strings.ContainsAny(word.text, codeSyntax):
			return fmt.Errorf(`%.60s may be a script, in which the line would run as code: read the environment variable WEIR_ARG `+
				`in a script, or write $1 within double quotes if this is plain text`, r.textOf(arg))
		}
	}
	return nil
}

// indexOfShellScript returns the index of the script in a command that runs sh -c, or -1. The script is the first word after
// the shell's options.
func indexOfShellScript(args []*syntax.Word) int {
	shell := slices.IndexFunc(args, func(arg *syntax.Word) bool { return inList(shellNames, path.Base(arg.Lit())) })
	hasDashC := false
	for i := shell + 1; shell >= 0 && i < len(args); i++ {
		option := args[i].Lit()
		if strings.IndexAny(option, "-+") != 0 {
			if hasDashC {
				return i
			}
			break
		}
		hasDashC = hasDashC || dashCFlagPattern.MatchString(option)
		if !strings.HasPrefix(option, "--") && strings.ContainsAny(option, "oO") { // takes a value, as in -o pipefail
			i++
		}
	}
	return -1
}
