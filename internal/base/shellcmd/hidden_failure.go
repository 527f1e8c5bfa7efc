package shellcmd

import (
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// HiddenFailure returns the name of a program whose failure a command would hide, because a pipe follows it, or "". The
// command is the argument list argv or, if that is empty, the shell text. A command that mentions pipefail hides nothing,
// and neither do the pipes of a text to which WithPipefail applies.
//
// For a long-running command, only pipes in loops count. Elsewhere, the exit of the left side ends the right side too.
func HiddenFailure(argv []string, text string, longRunning bool) string {
	if strings.Contains(strings.Join(argv, " ")+text, "pipefail") {
		return ""
	}
	if len(argv) > 0 {
		text = classifyWords(literalWords(argv)).script
	}
	file, _, err := parseShell(text)
	if err != nil {
		return ""
	}
	var loops []syntax.Node
	isChecked := make(map[*syntax.Stmt]bool) // the commands of the pipes that WithPipefail rewrites
	for _, pipe := range topLevelPipes(file.Stmts...) {
		for _, part := range append(pipelineParts(pipe.X), pipelineParts(pipe.Y)...) {
			isChecked[part] = len(argv) == 0
		}
	}
	for node := range syntax.Preorder(file) {
		name := ""
		switch node := node.(type) {
		case *syntax.WhileClause:
			loops = append(loops, node)
		case *syntax.CallExpr:
			if script := classifyCall(node).script; script != "" {
				name = HiddenFailure([]string{"sh", "-c", script}, "", longRunning)
			}
		case *syntax.BinaryCmd:
			isInLoop := slices.ContainsFunc(loops, func(loop syntax.Node) bool { return loop.End().After(node.Pos()) })
			if (node.Op == syntax.Pipe || node.Op == syntax.PipeAll) && (isInLoop || !longRunning) && !isChecked[node.Y] {
				name = firstFallibleProgram(node.X)
			}
		}
		if name != "" {
			return name
		}
	}
	return ""
}

// firstFallibleProgram returns the name of the first program in a statement that may fail for some line, or "". Known
// line filters such as cut cannot, and neither can the builtins that only read or print a line.
func firstFallibleProgram(stmt *syntax.Stmt) string {
	for node := range syntax.Preorder(stmt) {
		call, ok := node.(*syntax.CallExpr)
		if !ok {
			continue
		}
		c := classifyCall(call)
		if c.Name != "" && !inList("echo printf read cat", c.Name) && (c.Scope != PerLine || c.failsOnBadInput) {
			return c.Name
		}
	}
	return ""
}
