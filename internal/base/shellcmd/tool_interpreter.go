package shellcmd

import "strings"

// interpreters lists the programs that run scripts, by their space-separated names. Each has the flags, without and
// with a value, that affect neither which script runs nor how it gets its input.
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

// classifyInterpreter decides whether a command such as python or node may run on blocks of lines in parallel. If the
// command runs a script file, c is left unclassified, like any other program of the user's. Otherwise markUncertain
// records that it must see all input in one run, because an inline script may keep state, and any unknown flag may
// supply an inline script.
func classifyInterpreter(c *Command) {
	for _, l := range interpreters {
		if !inList(l.names, interpreterName(c.Name)) {
			continue
		}
		l.stopAtOperand = true // The arguments after the script's name belong to the script.
		parsed, ok := l.parseArgs(c)
		// The script must be a file, not "-" or a device. A final "$" stands for a shell expansion, whose result is unknown.
		if !ok || len(parsed.operands) == 0 || !isStoredFile(parsed.operands[0]) || strings.HasSuffix(parsed.operands[0], "$") {
			c.markUncertain("has a script that may keep state across lines")
		}
	}
}
