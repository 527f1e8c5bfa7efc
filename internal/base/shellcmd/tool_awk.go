package shellcmd

import (
	"regexp"
	"slices"
	"strings"
)

// classifyAwk decides whether an awk command treats each line independently (scope PerLine), so that weir may run it in
// parallel on parts of the input. See awkAnalyzer for the rules.
//
// Both markCrossLine and markUncertain set the scope to WholeInput, which means one run over all input. The first is
// for a construct that involves several lines, and the second for one that cannot be analyzed.
//
// Sets of words in this file are space-separated strings, which inList searches.
func classifyAwk(c *Command) {
	parsed, ok := flagSpec{valueFlags: "-F -v -W --field-separator --assign"}.parseArgs(c)
	if !ok { // There is a flag other than those listed, and parseArgs has set the scope to WholeInput.
		return
	}
	if len(parsed.operands) == 0 || slices.ContainsFunc(parsed.flagValues("-W"), func(v string) bool { return v != "interactive" }) {
		c.markUncertain("has no program among its arguments")
		return
	}
	var files []string
	assignments := parsed.flagValues("-v --assign")
	for _, operand := range parsed.operands[1:] {
		if assignmentSyntax.MatchString(operand) {
			assignments = append(assignments, operand)
		} else {
			files = append(files, operand)
		}
	}
	// An awk that reads named files instead of stdin is WholeInput. Otherwise mark it as PerLine for now; the analysis below
	// may overrule that.
	if !c.markPerLineIfStdin(files) {
		return
	}
	// awk aborts on errors such as a division by zero, and a later command of the shell pipeline must not hide its exit code.
	c.failsOnBadInput = true
	a := awkAnalyzer{cmd: c, tokens: tokenizeAwk(parsed.operands[0]), initialized: [][]string{nil}}
	for _, assign := range assignments {
		name, _, _ := strings.Cut(assign, "=")
		a.markIfCrossLineBuiltin(name)
	}
	for ; a.pos < len(a.tokens) && c.Scope == PerLine; a.pos++ {
		a.checkToken()
	}
}

var (
	awkTokenSyntax = regexp.MustCompile(`(?s)^(?:[ \t\r\f\v]+|\\[ \t\r]*\n|#[^\n]*|("(?:\\.|[^"\\])*"|[\d.]+(?:[eE][-+]?\d+)?|\w+|` +
		`\+\+|--|&&|\|\||>>|\*\*=?|[-+*/%^<>=!]=|.))`)
	awkIdentifier = regexp.MustCompile(`^[A-Za-z_]\w*$`)
	// awkOperandEnd matches a token that can be the last one of an operand.
	awkOperandEnd = regexp.MustCompile(`^(?:[\w."\])]|\+\+|--|//)`)
)

// tokenizeAwk splits an awk program into tokens. A regular expression becomes the token "//", and a newline that ends a
// statement becomes ";". Comments and all other newlines are dropped.
func tokenizeAwk(text string) (tokens []string) {
	var beforeParens []string // the token before each open parenthesis
	last := ";"
	afterOperand := false // The last token ends an operand, so a statement may end here.
	for text != "" {
		m := awkTokenSyntax.FindStringSubmatch(text)
		token := m[1]
		// A slash starts a regular expression, except after an operand, where it means division.
		if text[0] == '/' && (!afterOperand || inList("print printf", last)) {
			_, text = splitAtDelimiter(text[1:], '/', true) // Skip the regular expression; true ignores a slash within [...].
			token = "//"
		} else {
			text = text[len(m[0]):]
		}
		if token == "\n" && afterOperand && len(beforeParens) == 0 {
			token = ";"
		}
		if token == "" || token == "\n" {
			continue
		}
		afterOperand = awkOperandEnd.MatchString(token) && !inList("else do", token)
		if token == "(" {
			beforeParens = append(beforeParens, last)
		} else if token == ")" && len(beforeParens) > 0 {
			afterOperand = !inList("if for while", beforeParens[len(beforeParens)-1]) // After a condition, the body is still to come.
			beforeParens = beforeParens[:len(beforeParens)-1]
		}
		tokens = append(tokens, token)
		last = token
	}
	return tokens
}

// awkAnalyzer checks that an awk program carries no state from one line to the next. It visits the tokens in order, and
// sets the command's scope to WholeInput at the first construct that it cannot prove safe.
//
// The main rule concerns variables. If the program modifies a variable outside BEGIN, then each read of it must be
// preceded by an assignment that has certainly run for the current line. Such a variable is called initialized.
// Otherwise the read could see a value from an earlier line.
type awkAnalyzer struct {
	cmd    *Command
	tokens []string
	pos    int // index of the current token

	initialized       [][]string // the initialized variables of the top level, and of each open brace
	openGroups        []awkGroup // the open parentheses and brackets
	pendingAssignment string     // the variable that becomes initialized when the current statement ends
	readUninitialized []string   // variables that were read while not initialized
	written           []string   // variables that are modified outside BEGIN
	inBegin           bool       // The current token is in a BEGIN block.
	inPrint           bool       // The current token is in a print statement.
}

// awkGroup is an open parenthesis or bracket: the token before it, and the index of the current argument.
type awkGroup struct {
	precedingToken string
	argIndex       int
}

// peek returns the token at offset n from the current one. Beyond either end of the program it returns ";".
func (a *awkAnalyzer) peek(n int) string {
	if i := a.pos + n; i >= 0 && i < len(a.tokens) {
		return a.tokens[i]
	}
	return ";"
}

// startsStatement reports whether the token at offset n begins a statement that runs whenever its enclosing { } block does.
func (a *awkAnalyzer) startsStatement(n int) bool { return inList("; { }", a.peek(n-1)) }

// markInitialized records that the variables are initialized until the end of the current block.
func (a *awkAnalyzer) markInitialized(names ...string) {
	a.initialized[len(a.initialized)-1] = append(a.initialized[len(a.initialized)-1], names...)
}

// checkToken analyzes the current token.
func (a *awkAnalyzer) checkToken() {
	switch t := a.peek(0); t {
	case ";", "{", "}":
		a.markInitialized(a.pendingAssignment)
		a.pendingAssignment, a.inPrint = "", false
		if t == "{" {
			a.initialized = append(a.initialized, nil)
		} else if t == "}" && len(a.initialized) > 1 {
			a.initialized = a.initialized[:len(a.initialized)-1]
			a.inBegin = a.inBegin && len(a.initialized) > 1
		}
	case "(", "[":
		a.openGroups = append(a.openGroups, awkGroup{precedingToken: a.peek(-1)})
	case ")", "]":
		a.openGroups = a.openGroups[:max(len(a.openGroups)-1, 0)]
	case ",":
		if len(a.openGroups) > 0 {
			a.openGroups[len(a.openGroups)-1].argIndex++
		} else if len(a.initialized) == 1 {
			a.cmd.markCrossLine("has a range of lines")
		}
	case ">", ">>", "|", "@":
		if t != ">" || a.inPrint && len(a.openGroups) == 0 {
			a.cmd.markUncertain("writes to a file or a command")
		}
	case "BEGIN":
		a.inBegin = true
	case "print", "printf":
		a.checkPrint()
	case "match":
		// match sets the variables RSTART and RLENGTH. They are initialized only if the call is certain to run: as a statement by
		// itself, or as the start of the condition of an if or a while.
		if a.startsStatement(0) && len(a.openGroups) == 0 || a.peek(-1) == "(" && inList("if while", a.peek(-2)) && a.startsStatement(-2) {
			a.markInitialized("RSTART", "RLENGTH")
		}
		a.recordWrite("RSTART")
		a.recordWrite("RLENGTH")
	default:
		if awkIdentifier.MatchString(t) && !a.markIfCrossLineBuiltin(t) && !inList(awkPerLineNames, t) {
			a.checkVariable(t)
		}
	}
}

// awkPerLineNames lists the keywords, functions and variables that involve only the current line.
const awkPerLineNames = "if else for while do in next break continue delete NF length substr index split sub gsub gensub sprintf " +
	"tolower toupper int sqrt exp log sin cos atan2 fflush"

// markIfCrossLineBuiltin sets the scope to WholeInput if name is a built-in that may involve more than the current line.
// It reports whether the command is no longer PerLine.
func (a *awkAnalyzer) markIfCrossLineBuiltin(name string) bool {
	switch {
	case inList("NR FNR END getline exit nextfile RS ORS rand srand", name):
		a.cmd.markCrossLine("has " + name + ", which works across lines")
	case inList("function func system close BEGINFILE ENDFILE ARGV ARGC PROCINFO SYMTAB RT switch", name):
		a.cmd.markUncertain("has " + name)
	}
	return a.cmd.Scope != PerLine
}

// checkPrint analyzes a print or printf statement. Output in BEGIN is not PerLine, because each of the parallel runs would
// repeat it. Nor is a printf that may not end its line.
func (a *awkAnalyzer) checkPrint() {
	a.inPrint = true
	n := 1
	if a.peek(n) == "(" {
		n++
	}
	format := a.peek(n)
	endsLine := strings.HasSuffix(strings.ReplaceAll(format, `\\`, "_"), `\n"`) && inList(", ) ; }", a.peek(n+1))
	if a.inBegin {
		a.cmd.markCrossLine("prints in BEGIN")
	} else if a.peek(0) == "printf" && !endsLine {
		a.cmd.markUncertain("has a printf that may not end the line")
	}
}

// checkVariable analyzes a use of an identifier, which may read a variable, modify it, or call a function.
func (a *awkAnalyzer) checkVariable(name string) {
	var group awkGroup
	if len(a.openGroups) > 0 {
		group = a.openGroups[len(a.openGroups)-1]
	}
	switch {
	case a.peek(1) == "(":
		a.cmd.markUncertain("calls " + name)
		return
	case a.inBegin:
		return
	// awk reads these variables implicitly, as when it splits a line into fields, possibly before a statement sets them. Treat
	// them as having been read while not initialized.
	case inList("FS OFS FPAT FIELDWIDTHS IGNORECASE CONVFMT OFMT SUBSEP", name):
		a.readUninitialized = append(a.readUninitialized, name)
	case a.peek(1) == "=" && (a.startsStatement(0) && len(a.openGroups) == 0 || a.peek(-2) == "for" && a.startsStatement(-2)):
		a.pendingAssignment = name
	case group == awkGroup{"split", 1} && len(a.openGroups) == 1 && a.isUnconditionalSplit(): // split fills the array in its second argument.
		a.markInitialized(name)
	case !slices.Contains(slices.Concat(a.initialized...), name):
		a.readUninitialized = append(a.readUninitialized, name)
	}
	isWrite := inList("= += -= *= /= %= ^= **= ++ -- [", a.peek(1)) || inList("++ -- delete", a.peek(-1)) ||
		a.peek(-2) == "for" || group.argIndex == 1 && group.precedingToken == "split" || group.argIndex >= 2 && inList("sub gsub match split", group.precedingToken)
	// For a variable that was written earlier in the program, call recordWrite again, so that it checks this new read.
	if isWrite || slices.Contains(a.written, name) {
		a.recordWrite(name)
	}
}

// recordWrite records that the program modifies a variable. If the variable has also been read while not initialized,
// it carries state between lines, and the scope becomes WholeInput.
func (a *awkAnalyzer) recordWrite(name string) {
	if a.written = append(a.written, name); slices.Contains(a.readUninitialized, name) {
		a.cmd.markCrossLine("may keep " + name + " across lines")
	}
}

// isUnconditionalSplit reports whether the enclosing call of split always runs with its block: it is a statement by
// itself, or the right-hand side of an assignment statement.
func (a *awkAnalyzer) isUnconditionalSplit() bool {
	n := 0
	for a.peek(n) != "split" {
		n--
	}
	return a.startsStatement(n) || a.peek(n-1) == "=" && a.startsStatement(n-2)
}
