package shellcmd

import "strings"

// interpreters lists the programs that run scripts, each with the flags that affect neither which script runs nor how
// it gets its input.
var interpreters = []struct {
	names string
	flagSpec
}{
	{"python pypy", flagSpec{boolFlags: "-u -B -E -I -O -s -S -q", valueFlags: "-W -X"}},
	{"perl", flagSpec{boolFlags: "-w -W -T", valueFlags: "-I"}},
	{"ruby jruby", flagSpec{boolFlags: "-w", valueFlags: "-I"}},
	{shellNames + " mksh yash", flagSpec{boolFlags: "-e -u -x"}},
	{"node nodejs bun php lua luajit Rscript julia raku tclsh guile racket groovy elixir pwsh fish csh tcsh", flagSpec{}},
}

// shellNames lists the shells whose -c scripts this package can analyze.
const shellNames = "sh bash dash ash ksh zsh"

// interpreterName returns the name of an interpreter without its version, such as "python" for python3.12. It returns
// "" for any other program.
func interpreterName(program string) string {
	name := strings.TrimRight(program, "0123456789.")
	for _, l := range interpreters {
		if inList(l.names, name) {
			return name
		}
	}
	return ""
}

// classifyInterpreter classifies a command such as python or node. If the command runs a script file, its scope stays
// Unknown, as for any other program of the user's. Otherwise it must see all input in one run (WholeInput), because an
// inline script may keep state, and any unknown flag may supply one.
func classifyInterpreter(c *Command) {
	for _, l := range interpreters {
		if !inList(l.names, interpreterName(c.Name)) {
			continue
		}
		l.stopAtOperand = true
		parsed, ok := l.parseArgs(c)
		if !ok || len(parsed.operands) == 0 || !isStoredFile(parsed.operands[0]) || strings.HasSuffix(parsed.operands[0], "$") {
			c.markUncertain("has a script that may keep state across lines")
		}
	}
}
