package shellcmd

import (
	"slices"
	"strings"
)

// flags is what a tool may be given. Each list has spaces between its flags.
type flags struct {
	plain  string // These leave each line alone.
	valued string // These do so too, and take a value.
	across string // These are known not to. Any other flag is a doubt.

	leading bool // The first operand ends the flags, since the rest belongs to another program.
}

// given is the arguments of a command as getopt reads them.
type given struct {
	flags    []flag
	operands []string
}

type flag struct{ name, value string }

// values returns the values of the flags with these names, and an empty one for a flag that takes none.
func (g given) values(names string) (values []string) {
	for _, f := range g.flags {
		if listed(names, f.name) {
			values = append(values, f.value)
		}
	}
	return values
}

func (g given) has(names string) bool { return len(g.values(names)) > 0 }

// read sorts the arguments of c. At a flag that is not allowed it makes c Whole and returns false.
func (f flags) read(c *Command) (g given, ok bool) {
	for args := c.args; len(args) > 0; {
		arg := args[0]
		if args = args[1:]; arg == "--" {
			g.operands = append(g.operands, args...)
			break
		}
		if len(arg) < 2 || arg[0] != '-' {
			g.operands = append(g.operands, arg)
			if f.leading {
				break
			}
			continue
		}
		for arg != "-" {
			name, value, attached := arg[:2], arg[2:], len(arg) > 2
			if arg = "-" + value; name == "--" {
				name, value, attached = strings.Cut("--"+value, "=")
				arg = "-"
			}
			switch {
			case listed(f.valued, name):
				if arg = "-"; !attached && len(args) > 0 {
					value, args = args[0], args[1:]
				}
			case listed(f.across, name):
				c.whole(name + " works across lines")
				return g, false
			case !listed(f.plain, name) || strings.HasPrefix(arg, "--"):
				c.doubt("has the flag " + name)
				return g, false
			}
			g.flags = append(g.flags, flag{name, value})
		}
	}
	return g, true
}

// reads makes c Each if the files that it names are just its input, and reports whether they are.
func (c *Command) reads(files []string) bool {
	if len(files) > 0 && !slices.Equal(files, []string{"-"}) {
		c.apart("reads files")
		return false
	}
	c.each()
	return true
}

// filter judges a tool whose operands are files.
func (f flags) filter(c *Command) {
	if g, ok := f.read(c); ok {
		c.reads(g.operands)
	}
}
