package shellcmd

import (
	"path"
	"slices"

	"mvdan.cc/sh/v3/syntax"
)

// withXargsSkippingBlankInput adds -r to each xargs of a pipeline that needs only that flag to run in parallel. Without it,
// GNU xargs would run its program without an argument for a block of blank lines.
func withXargsSkippingBlankInput(command string) string {
	file, _, err := parseShell(command)
	if err != nil || len(file.Stmts) != 1 {
		return command
	}
	var edits []textEdit
	for _, part := range pipelineParts(file.Stmts[0]) {
		call, ok := part.Cmd.(*syntax.CallExpr)
		if !ok || len(call.Args) == 0 || path.Base(call.Args[0].Lit()) != "xargs" || classifyStatement(part).Scope != WholeInput {
			continue
		}
		call.Args = slices.Insert(call.Args, 1, &syntax.Word{Parts: []syntax.WordPart{&syntax.Lit{Value: "-r"}}})
		if classifyStatement(part).Scope == Unknown {
			edits = append(edits, textEdit{call.Args[0].End(), call.Args[0].End(), " -r"})
		}
	}
	return applyEdits(command, edits)
}
