package shellcmd

// weir can run a shell command on blocks of lines in parallel, if that gives the same output as one run over all input.
// This file decides that for the shell's own constructs: pipelines, lists, loops and redirections.
//
// The result is a Stage, which describes one command or several adjacent ones. Its Scope is PerLine if the construct may
// run on blocks, WholeInput if it must see all input in one run, and Unknown if that depends on a program that weir does not
// recognize. Its field Why gives the user the reason for the scope.

import (
	"regexp"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// classifyPipeline returns a Stage for each command of a pipeline.
func classifyPipeline(parts []*syntax.Stmt) []Stage {
	stages := make([]Stage, len(parts))
	for i, part := range parts {
		stages[i] = classifyStatement(part)
		// squeezesNewlines marks a tr -s that collapses runs of newlines. That is WholeInput, because on blocks it may print an
		// extra empty line at the start of each. If the next command drops empty lines, that is harmless, and tr can be PerLine.
		if i > 0 && stages[i-1].squeezesNewlines && stages[i].Scope == PerLine && stages[i].dropsEmptyLines {
			stages[i-1].Scope, stages[i-1].Why = PerLine, "tr treats each line alone once the empty lines are dropped"
		}
	}
	ApplyPipelineRules(stages) // Some stages are PerLine on their own, but must be WholeInput next to certain others.
	return stages
}

// classifyList classifies statements that run in sequence. If all but the last only do setup, as in "cd x; grep y", the
// last one determines the scope.
func classifyList(list []*syntax.Stmt) Stage {
	if len(list) == 0 {
		return wholeInputStage("", "there is no command")
	}
	last := len(list) - 1
	if slices.ContainsFunc(list[:last], func(s *syntax.Stmt) bool { return !isSetupStatement(s) }) {
		return classifyCompound(list...)
	}
	return classifyStatement(list[last]).adjustForSetup(list[:last]...)
}

// harmlessVariable matches the environment variables that are safe to set for a PerLine command. Others, such as GZIP or
// PERL5OPT, can pass it extra flags.
var harmlessVariable = regexp.MustCompile(`^(LC_\w+|LANG|LANGUAGE|TZ)(=|$)`)

// adjustForSetup returns s, changed to WholeInput if the given statements could affect it. They are the stage's own
// statement, or setup that precedes it. They affect it by a command substitution, which may consume input, and by assigning
// a variable that is not known to be harmless.
func (s Stage) adjustForSetup(list ...*syntax.Stmt) Stage {
	var words []string
	for _, stmt := range list {
		for node := range syntax.Preorder(stmt) {
			switch node := node.(type) {
			case *syntax.CmdSubst, *syntax.ProcSubst:
				// A stage with squeezesNewlines may still become PerLine in classifyPipeline, so it is checked too.
				if (s.Scope != WholeInput || s.squeezesNewlines) && !isSetupStatement(stmt) {
					return s.asWholeInput("a substitution runs a command, which may read the input")
				}
			case *syntax.CallExpr:
				for _, a := range node.Assigns {
					words = append(words, a.Name.Value+"=")
				}
				c := classifyCall(node)
				if c.Name == "export" {
					c.args = nil
				}
				// Assignments may also be among the words that come before a command's arguments, as in "env A=1 grep x", or be the
				// arguments of export. Collect all these words. The loop below picks out the assignments.
				words = append(words, c.Words[:len(c.Words)-len(c.args)]...)
			}
		}
	}
	for _, word := range words {
		if (s.Scope == PerLine || s.squeezesNewlines) && assignmentSyntax.MatchString(word) && !harmlessVariable.MatchString(word) {
			return s.asWholeInput(assignmentSyntax.FindString(word) + " may change what " + s.Name + " does")
		}
	}
	return s
}

// asWholeInput returns s as a stage that runs once over all input, with the same accepted exit codes.
func (s Stage) asWholeInput(reason string) Stage {
	whole := wholeInputStage(s.Name, reason)
	whole.OK = s.OK // the success exit codes besides 0
	return whole
}

// isSetupStatement reports whether a statement, such as cd, neither reads input nor prints, and does not affect the
// exit code of what follows.
func isSetupStatement(s *syntax.Stmt) bool {
	if b, ok := s.Cmd.(*syntax.BinaryCmd); ok && b.Op == syntax.AndStmt {
		return isSetupStatement(b.X) && isSetupStatement(b.Y)
	}
	call, ok := s.Cmd.(*syntax.CallExpr)
	if !ok || len(s.Redirs) > 0 || s.Background {
		return false
	}
	c := classifyCall(call)
	if c.Name == "sleep" {
		return true
	}
	if hasNode[*syntax.CmdSubst](call, nil) {
		return false
	}
	if inList("cd export ulimit umask", c.Name) { // Without an operand, these may print.
		return len(c.args) > 0 && !strings.HasPrefix(c.args[len(c.args)-1], "-")
	}
	// Also accept a bare assignment, and a "set" with only the options -e and -u.
	return len(call.Args) == 0 || inList("unset true :", c.Name) ||
		c.Name == "set" && len(c.Words) == 2 && strings.Trim(c.Words[1], "eu") == "-"
}

// classifyStatement classifies one statement, including its redirections.
func classifyStatement(stmt *syntax.Stmt) Stage {
	var s Stage
	switch cmd := stmt.Cmd.(type) {
	case *syntax.CallExpr:
		s = classifyCall(cmd).Stage.adjustForSetup(stmt)
	case *syntax.Subshell:
		s = classifyList(cmd.Stmts)
	case *syntax.Block:
		s = classifyList(cmd.Stmts)
	case *syntax.BinaryCmd:
		s = classifyBinary(stmt, cmd)
	default:
		s = classifyCompound(stmt)
	}
	if s.Scope != WholeInput && (stmt.Negated || stmt.Background) {
		return wholeInputStage(s.Name, "! and & change the exit code")
	}
	for _, r := range stmt.Redirs {
		// With a redirection, the next command may not get the output, so it cannot make a tr -s PerLine.
		s.squeezesNewlines = false
		if s.Scope != WholeInput && (opensFile(r) || s.Scope == PerLine && r.Op == syntax.DplOut) { // DplOut is >&.
			return wholeInputStage(s.Name, "the command has the redirection "+r.Op.String())
		}
	}
	return s
}

// classifyBinary classifies a | b, a && b or a || b as a single Stage.
func classifyBinary(stmt *syntax.Stmt, cmd *syntax.BinaryCmd) Stage {
	switch {
	case cmd.Op == syntax.AndStmt && isSetupStatement(cmd.X):
		return classifyStatement(cmd.Y).adjustForSetup(cmd.X)
	case cmd.Op == syntax.OrStmt && isTrueCommand(cmd.Y):
		s := classifyStatement(cmd.X)
		// "|| true" accepts every exit code, so the list of success codes (OK) is not needed. But a command that stops at bad
		// input would then silently go on with the next block, whereas one run over all input would end there.
		if s.OK = nil; s.Scope == PerLine && s.failsOnBadInput {
			return wholeInputStage(s.Name, "|| hides a failure of "+s.Name)
		}
		return s
	case cmd.Op != syntax.Pipe:
		return classifyCompound(stmt)
	}
	stages := classifyPipeline(append(pipelineParts(cmd.X), pipelineParts(cmd.Y)...))
	// Combine the stages from left to right. The result is WholeInput if any of them is.
	merged := stages[0]
	for _, s := range stages[1:] {
		switch {
		case merged.Scope == WholeInput:
		case s.Scope == WholeInput:
			merged = wholeInputStage(merged.Name, s.Why)
		case merged.failsOnBadInput: // The pipe would hide that this command has stopped at bad input in one block.
			merged = wholeInputStage(merged.Name, "| hides a failure within the pipeline")
		case merged.Scope == Unknown: // The scope stays Unknown, but the exit code and the output are those of the later command.
			merged.OK, merged.printsMultilineJSON = s.OK, s.printsMultilineJSON
		default:
			merged = mergeStages(merged, s)
		}
	}
	return merged
}

func isTrueCommand(s *syntax.Stmt) bool {
	call, ok := s.Cmd.(*syntax.CallExpr)
	return ok && len(s.Redirs) == 0 && inList("true :", classifyCall(call).Name)
}

// classifyCompound classifies lists, loops and conditionals. All of them are WholeInput, with one exception: a while
// loop that reads one line at a time, passes it to unknown programs, and keeps no state. The scope of that loop is
// Unknown.
func classifyCompound(list ...*syntax.Stmt) Stage {
	loop, ok := list[0].Cmd.(*syntax.WhileClause)
	if !ok || len(list) > 1 {
		return wholeInputStage("sh", "the commands of a list share one input")
	}
	var s Stage
	mayKeepState := loop.Until || len(loop.Cond) != 1 || !readsOneLine(loop.Cond[0])
	for _, stmt := range loop.Do {
		for node := range syntax.Preorder(stmt) {
			switch node := node.(type) {
			case *syntax.ArithmExp, *syntax.ArithmCmd, *syntax.LetClause, *syntax.FuncDecl, *syntax.DeclClause, *syntax.ForClause:
				mayKeepState = true
			case *syntax.ParamExp:
				mayKeepState = mayKeepState || node.Exp != nil && strings.HasSuffix(node.Exp.Op.String(), "=") // as in ${x:=1}, which assigns
			case *syntax.Redirect:
				mayKeepState = mayKeepState || opensFile(node)
			case *syntax.CallExpr:
				if c := classifyCall(node); c.Scope == Unknown { // a program that weir does not recognize
					s = c.Stage
				} else if !inList("echo printf test [ true : sleep continue", c.Name) || c.Name == "printf" && slices.Contains(c.args, "-v") {
					mayKeepState = true
				}
			}
		}
	}
	if s.Why == "" || mayKeepState { // s.Why is empty if the loop calls no such program.
		return wholeInputStage("sh", "a loop of the shell may keep state across lines")
	}
	return s
}

// singleLineRead matches a read command that consumes exactly one line. Without -r, a backslash would join two lines.
var singleLineRead = regexp.MustCompile(`^read -r( \w+)*$`)

func readsOneLine(s *syntax.Stmt) bool {
	call, ok := s.Cmd.(*syntax.CallExpr)
	return ok && !s.Negated && len(s.Redirs) == 0 && singleLineRead.MatchString(strings.Join(classifyCall(call).Words, " "))
}

// opensFile reports whether a redirection takes the input from elsewhere, or writes to a file in which parallel runs
// would interfere with each other.
func opensFile(r *syntax.Redirect) bool {
	switch {
	case r.Op == syntax.DplOut:
		return false
	case r.Op == syntax.AppOut && r.N != nil && r.N.Value == "2": // 2>>
		return false
	case r.Op == syntax.RdrOut || r.Op == syntax.AppOut:
		return unquoteWord(r.Word).text != "/dev/null"
	}
	return true
}
