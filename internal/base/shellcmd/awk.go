package shellcmd

import (
	"regexp"
	"slices"
	"strings"
)

func awk(c *Command) {
	g, ok := flags{valued: "-F -v -W --field-separator --assign"}.read(c)
	if !ok {
		return
	}
	if len(g.operands) == 0 || slices.ContainsFunc(g.values("-W"), func(v string) bool { return v != "interactive" }) {
		c.doubt("has no program among its words")
		return
	}
	var files []string
	settings := g.values("-v --assign")
	for _, operand := range g.operands[1:] {
		if assignment.MatchString(operand) {
			settings = append(settings, operand)
		} else {
			files = append(files, operand)
		}
	}
	if !c.reads(files) {
		return
	}
	c.stops = true // as at a division by zero
	p := awkProgram{c: c, tokens: awkTokens(g.operands[0]), fresh: [][]string{nil}}
	for _, setting := range settings {
		name, _, _ := strings.Cut(setting, "=")
		p.refuse(name)
	}
	for ; p.i < len(p.tokens) && c.Scope == PerLine; p.i++ {
		p.token()
	}
}

var (
	awkToken = regexp.MustCompile(`(?s)^(?:[ \t\r\f\v]+|\\[ \t\r]*\n|#[^\n]*|("(?:\\.|[^"\\])*"|[\d.]+(?:[eE][-+]?\d+)?|\w+|` +
		`\+\+|--|&&|\|\||>>|\*\*=?|[-+*/%^<>=!]=|.))`)
	awkName = regexp.MustCompile(`^[A-Za-z_]\w*$`)
	// awkOperand matches a token that may end an operand.
	awkOperand = regexp.MustCompile(`^(?:[\w."\])]|\+\+|--|//)`)
)

// awkTokens cuts a program into tokens. A regular expression becomes //, and a newline that ends a statement a semicolon. Comments and
// all other newlines are left out.
func awkTokens(text string) (tokens []string) {
	var opened []string // These are the tokens before the open parentheses.
	last := ";"
	complete := false // The last token ends an operand, so a statement may end there.
	for text != "" {
		m := awkToken.FindStringSubmatch(text)
		token := m[1]
		if text[0] == '/' && (!complete || listed("print printf", last)) {
			_, text = delimited(text[1:], '/', true)
			token = "//"
		} else {
			text = text[len(m[0]):]
		}
		if token == "\n" && complete && len(opened) == 0 {
			token = ";"
		}
		if token == "" || token == "\n" {
			continue
		}
		complete = awkOperand.MatchString(token) && !listed("else do", token)
		if token == "(" {
			opened = append(opened, last)
		} else if token == ")" && len(opened) > 0 {
			complete = !listed("if for while", opened[len(opened)-1]) // Their statement is yet to come.
			opened = opened[:len(opened)-1]
		}
		tokens = append(tokens, token)
		last = token
	}
	return tokens
}

// awkProgram reads the tokens of a program, and makes c Whole at the first thing that is not allowed. The rules may write
// only variables that are fresh: a statement that must have run for this line has set them.
type awkProgram struct {
	c      *Command
	tokens []string
	i      int

	fresh    [][]string // These are the fresh variables of the top level and of each open brace.
	calls    []awkCall  // These are the open parentheses and brackets.
	setting  string     // This variable is fresh once the statement ends.
	stale    []string   // These variables were read where they were not fresh.
	written  []string
	begin    bool // The token is within BEGIN.
	printing bool // The token is within a print statement.
}

type awkCall struct {
	name     string
	argument int
}

// at returns the token n places from the present one. Semicolons surround the program.
func (p *awkProgram) at(n int) string {
	if i := p.i + n; i >= 0 && i < len(p.tokens) {
		return p.tokens[i]
	}
	return ";"
}

// starts reports whether the token n places from the present one begins a statement that runs whenever its block does.
func (p *awkProgram) starts(n int) bool { return listed("; { }", p.at(n-1)) }

func (p *awkProgram) freshen(names ...string) {
	p.fresh[len(p.fresh)-1] = append(p.fresh[len(p.fresh)-1], names...)
}

func (p *awkProgram) token() {
	switch t := p.at(0); t {
	case ";", "{", "}":
		p.freshen(p.setting)
		p.setting, p.printing = "", false
		if t == "{" {
			p.fresh = append(p.fresh, nil)
		} else if t == "}" && len(p.fresh) > 1 {
			p.fresh = p.fresh[:len(p.fresh)-1]
			p.begin = p.begin && len(p.fresh) > 1
		}
	case "(", "[":
		p.calls = append(p.calls, awkCall{name: p.at(-1)})
	case ")", "]":
		p.calls = p.calls[:max(len(p.calls)-1, 0)]
	case ",":
		if len(p.calls) > 0 {
			p.calls[len(p.calls)-1].argument++
		} else if len(p.fresh) == 1 {
			p.c.whole("has a range of lines")
		}
	case ">", ">>", "|", "@":
		if t != ">" || p.printing && len(p.calls) == 0 {
			p.c.doubt("writes to a file or a command")
		}
	case "BEGIN":
		p.begin = true
	case "print", "printf":
		p.print()
	case "match":
		if p.starts(0) && len(p.calls) == 0 || p.at(-1) == "(" && listed("if while", p.at(-2)) && p.starts(-2) {
			p.freshen("RSTART", "RLENGTH")
		}
		p.write("RSTART")
		p.write("RLENGTH")
	default:
		if awkName.MatchString(t) && !p.refuse(t) && !listed(awkAlone, t) {
			p.variable(t)
		}
	}
}

// awkAlone has the keywords, functions and variables that concern the line at hand only.
const awkAlone = "if else for while do in next break continue delete NF length substr index split sub gsub gensub sprintf " +
	"tolower toupper int sqrt exp log sin cos atan2 fflush"

// refuse makes c Whole, and returns true, for a name that reaches beyond the line at hand.
func (p *awkProgram) refuse(name string) bool {
	switch {
	case listed("NR FNR END getline exit nextfile RS ORS rand srand", name):
		p.c.whole("has " + name + ", which works across lines")
	case listed("function func system close BEGINFILE ENDFILE ARGV ARGC PROCINFO SYMTAB RT switch", name):
		p.c.doubt("has " + name)
	}
	return p.c.Scope != PerLine
}

func (p *awkProgram) print() {
	p.printing = true
	n := 1
	if p.at(n) == "(" {
		n++
	}
	format := p.at(n)
	ends := strings.HasSuffix(strings.ReplaceAll(format, `\\`, "_"), `\n"`) && listed(", ) ; }", p.at(n+1))
	if p.begin {
		p.c.whole("prints in BEGIN")
	} else if p.at(0) == "printf" && !ends {
		p.c.doubt("has a printf that may not end the line")
	}
}

func (p *awkProgram) variable(name string) {
	var call awkCall
	if len(p.calls) > 0 {
		call = p.calls[len(p.calls)-1]
	}
	switch {
	case p.at(1) == "(":
		p.c.doubt("calls " + name)
		return
	case p.begin:
		return
	case listed("FS OFS FPAT FIELDWIDTHS IGNORECASE CONVFMT OFMT SUBSEP", name): // They act before a statement can set them.
		p.stale = append(p.stale, name)
	case p.at(1) == "=" && (p.starts(0) && len(p.calls) == 0 || p.at(-2) == "for" && p.starts(-2)):
		p.setting = name
	case call == awkCall{"split", 1} && len(p.calls) == 1 && p.splitsAlways():
		p.freshen(name)
	case !slices.Contains(slices.Concat(p.fresh...), name):
		p.stale = append(p.stale, name)
	}
	changed := listed("= += -= *= /= %= ^= **= ++ -- [", p.at(1)) || listed("++ -- delete", p.at(-1)) ||
		p.at(-2) == "for" || call.argument == 1 && call.name == "split" || call.argument >= 2 && listed("sub gsub match split", call.name)
	if changed || slices.Contains(p.written, name) {
		p.write(name)
	}
}

// write notes that the rules change a variable.
func (p *awkProgram) write(name string) {
	if p.written = append(p.written, name); slices.Contains(p.stale, name) {
		p.c.whole("may keep " + name + " across lines")
	}
}

// splitsAlways reports whether the call of split at hand is a statement, alone or as the value of an assignment.
func (p *awkProgram) splitsAlways() bool {
	n := 0
	for p.at(n) != "split" {
		n--
	}
	return p.starts(n) || p.at(n-1) == "=" && p.starts(n-2)
}
