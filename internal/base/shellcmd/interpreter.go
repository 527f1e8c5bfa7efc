package shellcmd

import "strings"

// languages has the programs that run scripts, with the flags that change neither which script runs nor how it gets its input.
var languages = []struct {
	names string
	flags
}{
	{"python pypy", flags{plain: "-u -B -E -I -O -s -S -q", valued: "-W -X"}},
	{"perl", flags{plain: "-w -W -T", valued: "-I"}},
	{"ruby jruby", flags{plain: "-w", valued: "-I"}},
	{shells + " mksh yash", flags{plain: "-e -u -x"}},
	{"node nodejs bun php lua luajit Rscript julia raku tclsh guile racket groovy elixir pwsh fish csh tcsh", flags{}},
}

// shells are those whose text of -c the table reads.
const shells = "sh bash dash ash ksh zsh"

// language returns the name of an interpreter without its version, and "" for any other program.
func language(program string) string {
	name := strings.TrimRight(program, "0123456789.")
	for _, l := range languages {
		if listed(l.names, name) {
			return name
		}
	}
	return ""
}

// interpreter leaves the scope unknown if the command runs a script in a file, since that is the user's own program. Any flag that
// the table does not know may bring a script of its own.
func interpreter(c *Command) {
	for _, l := range languages {
		if !listed(l.names, language(c.Name)) {
			continue
		}
		l.leading = true
		g, ok := l.read(c)
		if !ok || len(g.operands) == 0 || !isFile(g.operands[0]) || strings.HasSuffix(g.operands[0], "$") {
			c.doubt("has a script that may keep state across lines")
		}
	}
}
