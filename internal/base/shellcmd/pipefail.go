package shellcmd

// A shell ignores the exit code of every command in a pipe but the last, and dash has no option pipefail. WithPipefail
// therefore rewrites a | b, without moving any text to another line:
//
//	{ { { trap REPORT EXIT; (a); } | { trap REPORT EXIT; (b) >&8; }; } 9>&1 | (DECIDE); } 8>&1
//
// REPORT prints the exit code of its command to descriptor 9, and DECIDE exits with the code of the pipe.

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// The codes with which a shell reports that a command was ended by SIGPIPE, or by SIGKILL.
const exitSIGPIPE, exitSIGKILL = 141, 137

// WithPipefail returns a shell text in which any command of a top-level pipe can fail that pipe. ok has the exit codes that the
// caller accepts from the text. A command before the last does not fail by SIGPIPE, by a code that means success for its
// tool, as 1 does for grep, or by one that the user has added to ok.
func WithPipefail(text string, ok []int) string {
	file, _, err := parseShell(text)
	if err != nil { // The shell reports that.
		return text
	}
	free := unusedDescriptors(file)
	if len(free) < 2 {
		return text
	}
	defaultOK := DefaultOKCodes(nil, text)
	addedOK := slices.DeleteFunc(slices.Clone(ok), func(code int) bool { return slices.Contains(defaultOK, code) })
	var b strings.Builder
	var copied uint // the offset in text up to which b has it
	for _, pipe := range topLevelPipes(file.Stmts...) {
		parts := append(pipelineParts(pipe.X), pipelineParts(pipe.Y)...)
		b.WriteString(text[copied:parts[0].Pos().Offset()] + "{ { ")
		copied = parts[0].Pos().Offset()
		var accepted [][]int
		for i, part := range parts {
			start, end, redirect := part.Pos().Offset(), endOnCommandLine(part), ""
			if i == len(parts)-1 {
				redirect = " >&" + free[1]
			}
			fmt.Fprintf(&b, "%s{ trap 'echo weir_%d=$? >&%s' EXIT; ( %s )%s %[3]s>&- %[6]s>&-; }",
				text[copied:start], i, free[0], text[start:end], redirect, free[1])
			copied, accepted = end, append(accepted, slices.Concat([]int{0}, classifyStatement(part).OK, addedOK))
		}
		fmt.Fprintf(&b, "; } %s>&1 | ( %s ); } %s>&1", free[0], exitCodeScript(accepted, ok), free[1])
	}
	return b.String() + text[copied:]
}

// exitCodeScript returns the script that exits with the code of the last command that has failed, or else with that of the last
// command. accepted has the codes with which each command succeeds. A failure never exits with a code in ok.
func exitCodeScript(accepted [][]int, ok []int) string {
	failureCode := 1
	for slices.Contains(ok, failureCode) {
		failureCode++
	}
	pattern := func(codes []int) string { return strings.ReplaceAll(strings.Trim(fmt.Sprint(codes), "[]"), " ", "|") }
	var defaults, checks string
	last := len(accepted) - 1
	for i, codes := range slices.Backward(accepted) {
		if i < last {
			codes = append(codes, exitSIGPIPE)
		}
		defaults += fmt.Sprintf("weir_%d=%d; ", i, exitSIGKILL) // Nothing else keeps a trap from reporting.
		checks += fmt.Sprintf(`case $weir_%d in %s) ;; %s) exit %d ;; *) exit "$weir_%[1]d" ;; esac; `,
			i, pattern(codes), pattern(append([]int{0}, ok...)), failureCode)
	}
	return fmt.Sprintf(`%swhile IFS= read -r weir_code; do eval "$weir_code"; done; %sexit "$weir_%d"`, defaults, checks, last)
}

// topLevelPipes returns the pipes among some statements and their && and || lists, unless ! or & applies to them.
func topLevelPipes(list ...*syntax.Stmt) (pipes []*syntax.BinaryCmd) {
	for _, stmt := range list {
		switch cmd, isBinary := stmt.Cmd.(*syntax.BinaryCmd); {
		case !isBinary, stmt.Negated, stmt.Background:
		case cmd.Op == syntax.Pipe:
			pipes = append(pipes, cmd)
		case cmd.Op == syntax.AndStmt, cmd.Op == syntax.OrStmt:
			pipes = append(pipes, topLevelPipes(cmd.X, cmd.Y)...)
		}
	}
	return pipes
}

// endOnCommandLine returns the offset after a statement, not counting the body of a here-document, which follows the pipe.
func endOnCommandLine(stmt *syntax.Stmt) (end uint) {
	if stmt.Cmd != nil {
		end = stmt.Cmd.End().Offset()
	}
	for _, r := range stmt.Redirs {
		end = max(end, r.Word.End().Offset())
	}
	return end
}

// unusedDescriptors returns the descriptors from 9 down to 3 that no redirection names.
func unusedDescriptors(file *syntax.File) (free []string) {
	var used []string
	for node := range syntax.Preorder(file) {
		if r, isRedirect := node.(*syntax.Redirect); isRedirect && r.N != nil {
			used = append(used, r.N.Value)
		}
	}
	for fd := 9; fd > 2; fd-- {
		if !slices.Contains(used, strconv.Itoa(fd)) {
			free = append(free, strconv.Itoa(fd))
		}
	}
	return free
}
