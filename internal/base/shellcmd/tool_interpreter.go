package shellcmd

import "strings"

// interpreters lists the programs that run scripts. Each entry has their space-separated names, and their harmless
// flags: those that affect neither which script runs nor how it gets its input. valueFlags take a value, and boolFlags
// do not.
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

// classifyInterpreter decides whether the input of a command such as python or node may be split into blocks of lines
// that are processed in parallel.
//
// If the command runs a script file, c is not changed, and so is treated like any other program of the user's. Otherwise
// markUncertain records that one process must see all input, because an inline script may keep state across lines. The
// same applies to a command with an unknown flag, since that flag may supply an inline script.
func classifyInterpreter(c *Command) {
	for _, l := range interpreters {
		if !inList(l.names, interpreterName(c.Name)) {
			continue
		}
		l.stopAtOperand = true // The arguments after the script's name belong to the script.
		parsed, ok := l.parseArgs(c)
		// The script must be a regular file, not "-" or a device. The parser has replaced each shell expansion, such as $X,
		// with a single "$", so a name that ends in "$" could be anything.
		if !ok || len(parsed.operands) == 0 || !isStoredFile(parsed.operands[0]) || strings.HasSuffix(parsed.operands[0], "$") {
			c.markUncertain("has a script that may keep state across lines")
		}
	}
}
