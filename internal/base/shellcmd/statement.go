package shellcmd

// The scope of the shell's own constructs: pipelines, lists, loops and redirections.

import (
	"regexp"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// ofPipeline returns a Stage for each command of a pipeline.
func ofPipeline(parts []*syntax.Stmt) []Stage {
	stages := make([]Stage, len(parts))
	for i, part := range parts {
		stages[i] = ofStatement(part)
		if i > 0 && stages[i-1].squeezes && stages[i].Scope == PerLine && stages[i].dropsEmpty {
			stages[i-1].Scope, stages[i-1].Why = PerLine, "tr treats each line alone once the empty lines are dropped"
		}
	}
	ApplyPipelineRules(stages)
	return stages
}

// ofList is the Stage of statements that run one after another. One that works, behind some that only prepare, as in
// cd x; grep y, gives its scope to all.
func ofList(list []*syntax.Stmt) Stage {
	if len(list) == 0 {
		return once("", "there is no command")
	}
	last := len(list) - 1
	if slices.ContainsFunc(list[:last], func(s *syntax.Stmt) bool { return !prepares(s) }) {
		return ofCompound(list...)
	}
	return ofStatement(list[last]).after(list[:last]...)
}

// plainVariable matches the variables that give no tool further flags, as GZIP or PERL5OPT would.
var plainVariable = regexp.MustCompile(`^(LC_\w+|LANG|LANGUAGE|TZ)(=|$)`)

// after returns s where the shell has first evaluated the words of these statements.
func (s Stage) after(list ...*syntax.Stmt) Stage {
	var variables []string
	for _, stmt := range list {
		for node := range syntax.Preorder(stmt) {
			switch node := node.(type) {
			case *syntax.CmdSubst, *syntax.ProcSubst:
				if (s.Scope != WholeInput || s.squeezes) && !prepares(stmt) {
					return s.asWhole("a substitution runs a command, which may read the input")
				}
			case *syntax.CallExpr:
				for _, a := range node.Assigns {
					variables = append(variables, a.Name.Value+"=")
				}
				c := ofCall(node)
				if c.Name == "export" {
					c.args = nil
				}
				variables = append(variables, c.Words[:len(c.Words)-len(c.args)]...)
			}
		}
	}
	for _, v := range variables {
		if (s.Scope == PerLine || s.squeezes) && assignment.MatchString(v) && !plainVariable.MatchString(v) {
			return s.asWhole(assignment.FindString(v) + " may change what " + s.Name + " does")
		}
	}
	return s
}

// asWhole returns s as a stage that runs once, with the same exit codes.
func (s Stage) asWhole(why string) Stage {
	whole := once(s.Name, why)
	whole.OK = s.OK
	return whole
}

// prepares reports whether a statement neither reads nor prints, and leaves exit codes as they are.
func prepares(s *syntax.Stmt) bool {
	if b, ok := s.Cmd.(*syntax.BinaryCmd); ok && b.Op == syntax.AndStmt {
		return prepares(b.X) && prepares(b.Y)
	}
	call, ok := s.Cmd.(*syntax.CallExpr)
	if !ok || len(s.Redirs) > 0 || s.Background {
		return false
	}
	c := ofCall(call)
	if c.Name == "sleep" {
		return true
	}
	for node := range syntax.Preorder(call) {
		if _, runs := node.(*syntax.CmdSubst); runs {
			return false
		}
	}
	if listed("cd export ulimit umask", c.Name) { // Without an operand, these may print.
		return len(c.args) > 0 && !strings.HasPrefix(c.args[len(c.args)-1], "-")
	}
	return len(call.Args) == 0 || listed("unset true :", c.Name) ||
		c.Name == "set" && len(c.Words) == 2 && strings.Trim(c.Words[1], "eu") == "-"
}

// ofStatement is the Stage of one statement with its redirections.
func ofStatement(stmt *syntax.Stmt) Stage {
	var s Stage
	switch cmd := stmt.Cmd.(type) {
	case *syntax.CallExpr:
		s = ofCall(cmd).Stage.after(stmt)
	case *syntax.Subshell:
		s = ofList(cmd.Stmts)
	case *syntax.Block:
		s = ofList(cmd.Stmts)
	case *syntax.BinaryCmd:
		s = ofBinary(stmt, cmd)
	default:
		s = ofCompound(stmt)
	}
	if s.Scope != WholeInput && (stmt.Negated || stmt.Background) {
		return once(s.Name, "! and & change the exit code")
	}
	for _, r := range stmt.Redirs {
		s.squeezes = false
		if s.Scope != WholeInput && (opensFile(r) || s.Scope == PerLine && r.Op == syntax.DplOut) {
			return once(s.Name, "the command has the redirection "+r.Op.String())
		}
	}
	return s
}

// ofBinary is the Stage of a | b, a && b or a || b as one.
func ofBinary(stmt *syntax.Stmt, cmd *syntax.BinaryCmd) Stage {
	switch {
	case cmd.Op == syntax.AndStmt && prepares(cmd.X):
		return ofStatement(cmd.Y).after(cmd.X)
	case cmd.Op == syntax.OrStmt && isTrue(cmd.Y):
		s := ofStatement(cmd.X)
		if s.OK = nil; s.Scope == PerLine && s.stops {
			return once(s.Name, "|| hides a failure of "+s.Name)
		}
		return s
	case cmd.Op != syntax.Pipe:
		return ofCompound(stmt)
	}
	stages := ofPipeline(append(piped(cmd.X), piped(cmd.Y)...))
	all := stages[0]
	for _, s := range stages[1:] {
		switch {
		case all.Scope == WholeInput:
		case s.Scope == WholeInput:
			all = once(all.Name, s.Why)
		case all.stops:
			all = once(all.Name, "| hides a failure within the pipeline")
		case all.Scope == Unknown:
			all.OK, all.spreads = s.OK, s.spreads
		default:
			all = join(all, s)
		}
	}
	return all
}

func isTrue(s *syntax.Stmt) bool {
	call, ok := s.Cmd.(*syntax.CallExpr)
	return ok && len(s.Redirs) == 0 && listed("true :", ofCall(call).Name)
}

// ofCompound is the Stage of lists, loops and conditions. The only one that need not run once is a loop that reads one line at a time,
// gives it to unknown programs, and keeps no state.
func ofCompound(list ...*syntax.Stmt) Stage {
	loop, ok := list[0].Cmd.(*syntax.WhileClause)
	if !ok || len(list) > 1 {
		return once("sh", "the commands of a list share one input")
	}
	var s Stage
	state := loop.Until || len(loop.Cond) != 1 || !readsOneLine(loop.Cond[0])
	for _, stmt := range loop.Do {
		for node := range syntax.Preorder(stmt) {
			switch node := node.(type) {
			case *syntax.ArithmExp, *syntax.ArithmCmd, *syntax.LetClause, *syntax.FuncDecl, *syntax.DeclClause, *syntax.ForClause:
				state = true
			case *syntax.ParamExp:
				state = state || node.Exp != nil && strings.HasSuffix(node.Exp.Op.String(), "=")
			case *syntax.Redirect:
				state = state || opensFile(node)
			case *syntax.CallExpr:
				if c := ofCall(node); c.Scope == Unknown {
					s = c.Stage
				} else if !listed("echo printf test [ true : sleep continue", c.Name) || c.Name == "printf" && slices.Contains(c.args, "-v") {
					state = true
				}
			}
		}
	}
	if s.Why == "" || state {
		return once("sh", "a loop of the shell may keep state across lines")
	}
	return s
}

// plainRead matches a read that takes exactly one line. Without -r, a backslash joins two.
var plainRead = regexp.MustCompile(`^read -r( \w+)*$`)

func readsOneLine(s *syntax.Stmt) bool {
	call, ok := s.Cmd.(*syntax.CallExpr)
	return ok && !s.Negated && len(s.Redirs) == 0 && plainRead.MatchString(strings.Join(ofCall(call).Words, " "))
}

// opensFile reports whether a redirection takes the input from elsewhere, or writes where runs would disturb each other.
func opensFile(r *syntax.Redirect) bool {
	switch {
	case r.Op == syntax.DplOut:
		return false
	case r.Op == syntax.AppOut && r.N != nil && r.N.Value == "2":
		return false
	case r.Op == syntax.RdrOut || r.Op == syntax.AppOut:
		return wordOf(r.Word).text != "/dev/null"
	}
	return true
}
