package shellcmd

import (
	"slices"
	"strings"
)

// flagSpec describes the flags of a known Unix tool, such as grep, so that a command line can be classified. A command
// is PerLine if it treats each line independently, and so may run on blocks of lines in parallel. Otherwise it is
// WholeInput, and runs once over all input. markPerLine records the first class in a Command. markCrossLine,
// markUncertain and markNonFilter all record the second, each for a different kind of reason.
//
// A safe flag is one that leaves the command PerLine. A flag that is in none of the lists is assumed to be unsafe. Each
// list is space-separated.
type flagSpec struct {
	boolFlags      string // safe flags without a value
	valueFlags     string // safe flags that take a value
	crossLineFlags string // flags that are known to make the tool work across lines

	stopAtOperand bool // Parsing stops at the first operand, because the remaining arguments belong to another program.
}

// parsedArgs holds the arguments of a command, parsed as getopt would.
type parsedArgs struct {
	flags    []parsedFlag
	operands []string
}

type parsedFlag struct{ name, value string }

// flagValues returns the value of each occurrence of the flags in names, a space-separated list.
func (p parsedArgs) flagValues(names string) (values []string) {
	for _, f := range p.flags {
		if inList(names, f.name) {
			values = append(values, f.value)
		}
	}
	return values
}

func (p parsedArgs) has(names string) bool { return len(p.flagValues(names)) > 0 }

// parseArgs separates the arguments of c into flags and operands. At the first unsafe flag, it classifies c as
// WholeInput and returns false.
func (f flagSpec) parseArgs(c *Command) (parsed parsedArgs, ok bool) {
	for args := c.args; len(args) > 0; {
		arg := args[0]
		if args = args[1:]; arg == "--" {
			parsed.operands = append(parsed.operands, args...)
			break
		}
		if len(arg) < 2 || arg[0] != '-' {
			parsed.operands = append(parsed.operands, arg)
			if f.stopAtOperand {
				break
			}
			continue
		}
		// Take one flag at a time from a group such as -abc. arg holds what is left, and is "-" when nothing is.
		for arg != "-" {
			name, value, hasInlineValue := arg[:2], arg[2:], len(arg) > 2
			if arg = "-" + value; name == "--" {
				name, value, hasInlineValue = strings.Cut("--"+value, "=")
				arg = "-"
			}
			switch {
			case inList(f.valueFlags, name):
				if arg = "-"; !hasInlineValue && len(args) > 0 {
					value, args = args[0], args[1:]
				}
			case inList(f.crossLineFlags, name):
				c.markCrossLine(name + " works across lines")
				return parsed, false
			// The flag is unknown, or the rest of its group starts with a dash, as in -a-b, and would be mistaken for a long flag.
			case !inList(f.boolFlags, name) || strings.HasPrefix(arg, "--"):
				c.markUncertain("has the flag " + name)
				return parsed, false
			}
			parsed.flags = append(parsed.flags, parsedFlag{name, value})
		}
	}
	return parsed, true
}

// markPerLineIfStdin classifies c as PerLine if its file operands make it read only stdin, and as WholeInput otherwise.
// It reports whether c is PerLine.
func (c *Command) markPerLineIfStdin(files []string) bool {
	if len(files) > 0 && !slices.Equal(files, []string{"-"}) {
		c.markNonFilter("reads files")
		return false
	}
	c.markPerLine()
	return true
}

// classifyWithFileOperands classifies a tool whose operands are all input files.
func (f flagSpec) classifyWithFileOperands(c *Command) {
	if parsed, ok := f.parseArgs(c); ok {
		c.markPerLineIfStdin(parsed.operands)
	}
}
