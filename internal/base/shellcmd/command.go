package shellcmd

// This file classifies a simple command: one program with its arguments. It removes the shell's quoting, skips wrappers
// such as env, and consults the table of known tools to find the command's Scope, that is, whether it may run on blocks
// of lines in parallel (PerLine), must see all input in one run (WholeInput), or is not in the table (Unknown).

import (
	"path"
	"regexp"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// Command is one program of a command line, with its classification.
type Command struct {
	// Stage is the classification, in the form that is also used for several adjacent commands of a shell pipeline. It holds
	// the program's Name, its Scope, and in Why the reason for that scope. Stage.Text, the command line, is left empty.
	Stage
	// Words holds all words without their quotes, including those before the program's name.
	Words []string
	// Across is set if the scope is WholeInput because the command may work across lines, so that the output for one line
	// depends on others. It is false for a command that is WholeInput because it is not a filter, such as ls.
	Across bool
	// Doubt is set if the scope is WholeInput only as a precaution, because the table of known tools cannot prove otherwise.
	Doubt bool
	// Always is set if the tool is WholeInput whatever its flags or script are.
	Always bool

	args   []string // the words after the program's name
	script string   // the script, if the command is sh -c
}

// shellWord is one word of a command, without its quotes.
type shellWord struct {
	text      string
	mayExpand bool // The shell may expand the word to something else.
}

func literalWords(argv []string) []shellWord {
	words := make([]shellWord, len(argv))
	for i, arg := range argv {
		words[i].text = arg
	}
	return words
}

var (
	unquotedEscape     = regexp.MustCompile(`(?s)\\(.)`)
	doubleQuotedEscape = regexp.MustCompile("\\\\([$`\"\\\\])")
	// expansionSyntax matches file name patterns, a leading tilde, and the braces and $'…' of bash.
	expansionSyntax  = regexp.MustCompile(`[*?]|\[.|^~|\{.*(,|\.\.)|\$$`)
	assignmentSyntax = regexp.MustCompile(`^[A-Za-z_]\w*=`)
)

// unquoteWord removes the quotes and escapes from a word. Each parameter or command substitution becomes a "$".
func unquoteWord(w *syntax.Word) (out shellWord) {
	var appendParts func(parts []syntax.WordPart, quoted bool)
	appendParts = func(parts []syntax.WordPart, quoted bool) {
		for i, part := range parts {
			switch part := part.(type) {
			case *syntax.Lit:
				if quoted {
					out.text += doubleQuotedEscape.ReplaceAllString(part.Value, "$1")
					continue
				}
				// The shell does not expand an escaped character or a final $. Hide those in maskedText, so that expansionSyntax
				// does not match them.
				maskedText := unquotedEscape.ReplaceAllString(part.Value, "_")
				if i == len(parts)-1 {
					maskedText = strings.TrimSuffix(maskedText, "$")
				}
				out.text += unquotedEscape.ReplaceAllString(part.Value, "$1")
				out.mayExpand = out.mayExpand || expansionSyntax.MatchString(maskedText)
			case *syntax.SglQuoted:
				out.text += part.Value
			case *syntax.DblQuoted:
				appendParts(part.Parts, true)
			default:
				out.text, out.mayExpand = out.text+"$", true
			}
		}
	}
	appendParts(w.Parts, false)
	return out
}

// classifyCall classifies a parsed simple command.
func classifyCall(call *syntax.CallExpr) Command {
	words := make([]shellWord, len(call.Args))
	for i, arg := range call.Args {
		words[i] = unquoteWord(arg)
	}
	return classifyWords(words)
}

// wrapperSpec describes a program, such as env or nice, that runs the command which follows its own arguments.
type wrapperSpec struct {
	valueFlags   string // space-separated flags that take a value
	boolFlags    string // space-separated flags that take none
	operandCount int    // number of words between the flags and the command
}

var wrappers = map[string]wrapperSpec{
	"env":  {valueFlags: "-u --unset -C --chdir", boolFlags: "-i --ignore-environment"},
	"nice": {valueFlags: "-n --adjustment"}, "ionice": {valueFlags: "-c -n --class --classdata"},
	"stdbuf": {valueFlags: "-i -o -e --input --output --error"}, "taskset": {boolFlags: "-c --cpu-list", operandCount: 1},
	"timeout": {valueFlags: "-s -k --signal --kill-after", boolFlags: "--foreground --preserve-status", operandCount: 1},
	"time":    {valueFlags: "-f -o --format --output"}, "sudo": {valueFlags: "-u -g --user --group", boolFlags: "-n -E -H"},
	"command": {}, "exec": {}, "nohup": {}, "setsid": {}, "busybox": {}, "toybox": {},
}

// skipWrappers returns the words starting at the name of the program that does the real work. allFlagsKnown is false if
// a wrapper had a flag that its wrapperSpec does not list.
func skipWrappers(words []shellWord) (_ []shellWord, allFlagsKnown bool) {
	allFlagsKnown = true
	for len(words) > 0 {
		w, isWrapper := wrappers[path.Base(words[0].text)]
		if !isWrapper {
			break
		}
		i := 1
		for ; i < len(words) && (strings.HasPrefix(words[i].text, "-") || assignmentSyntax.MatchString(words[i].text)); i++ {
			arg := words[i].text
			if inList(w.valueFlags, arg) {
				i++
			}
			_, known := flagSpec{boolFlags: w.boolFlags, valueFlags: w.valueFlags}.parseArgs(&Command{args: []string{arg}})
			allFlagsKnown = allFlagsKnown && known && arg != "-"
		}
		words = words[min(i+w.operandCount, len(words)):]
	}
	return words, allFlagsKnown
}

// classifyWords classifies a command by looking up its program in the table of known tools.
func classifyWords(all []shellWord) Command {
	var c Command
	for _, w := range all {
		c.Words = append(c.Words, w.text)
	}
	words, allFlagsKnown := skipWrappers(all)
	if len(words) == 0 {
		c.Stage = wholeInputStage("", "the command runs no program on its input")
		return c
	}
	c.Name, c.args = path.Base(words[0].text), c.Words[len(all)-len(words)+1:]
	mayExpand := slices.ContainsFunc(words[1:], func(w shellWord) bool { return w.mayExpand })
	c.Why = "weir does not know " + c.Name
	classify := classifierFor(c.Name)
	switch i := slices.IndexFunc(c.args, dashCFlagPattern.MatchString); {
	case inList(shellNames, c.Name) && i >= 0 && i+1 < len(c.args):
		c = c.classifyShellScript(c.args[:i+1], c.args[i+1])
		if c.Scope == Unknown && words[i+2].mayExpand {
			c.markNonFilter("is in a string that the shell expands")
		}
	case classify != nil && (isSystemProgram(words[0].text) || interpreterName(c.Name) != ""):
		classify(&c)
	case words[0].mayExpand && strings.ContainsAny(c.Name, "$*?[{"):
		c.markNonFilter("is a program that the shell chooses")
	case isSystemProgram(words[0].text):
		c.checkArgsForKnownTool()
	}
	// squeezesNewlines marks a "tr -s" that collapses runs of newlines. Such a command is WholeInput here, but the caller
	// changes it to PerLine if the next command of the shell pipeline drops empty lines. The two checks below therefore
	// treat it as PerLine, and clear the mark to prevent that change.
	if !allFlagsKnown && (c.Scope != WholeInput || c.squeezesNewlines) {
		c.markUncertain("follows a flag that weir does not know")
		c.squeezesNewlines = false
	}
	if (c.Scope == PerLine || c.squeezesNewlines) && mayExpand {
		c.markUncertain("has a word that the shell expands")
		c.squeezesNewlines = false
	}
	return c
}

// isSystemProgram reports whether a path probably names a standard tool. A user's own ./sort could do anything.
func isSystemProgram(program string) bool {
	return !strings.Contains(program, "/") || path.IsAbs(program) && strings.HasSuffix(path.Dir(program), "bin")
}

var dashCFlagPattern = regexp.MustCompile(`^-[a-z]*c[a-z]*$`)

// harmlessShellFlags matches the flags of sh -c that do not affect how a single pipeline behaves.
var harmlessShellFlags = regexp.MustCompile(`^(-[eux]+ )*-[eux]*c[eux]*$`)

// classifyShellScript classifies sh -c by its flags and its script.
func (c Command) classifyShellScript(options []string, text string) Command {
	file, _, err := parseShell(text)
	if err != nil {
		c.markUncertain("has a command string that cannot be parsed")
		return c
	}
	c.Stage = classifyList(file.Stmts)
	c.script = text
	if !harmlessShellFlags.MatchString(strings.Join(options, " ")) || strings.IndexAny(text, "-+") == 0 {
		c.markUncertain("has a flag that weir does not know")
		c.squeezesNewlines = false
	}
	return c
}

// checkArgsForKnownTool checks whether an unknown program may run a known tool that needs all its input, as in
// "flock lock sort" or "ssh host 'sort -n'". If so, it sets the scope to WholeInput.
func (c *Command) checkArgsForKnownTool() {
	for i, arg := range c.args {
		if strings.ContainsAny(arg, " \t\n|;&") { // The argument may be a shell command line.
			for _, inner := range Commands(nil, arg) {
				// Concat marks a compressor such as gzip. Its outputs for separate blocks are raw bytes and not lines.
				if inner.Across || inner.Concat {
					c.markNonFilter("may run " + inner.Name)
					return
				}
			}
		}
		words := append(strings.Fields(arg), c.args[i+1:]...)
		if len(words) == 0 || classifierFor(path.Base(words[0])) == nil {
			continue
		}
		inner := classifyWords(literalWords(words))
		// Skip a tool that is never a filter, such as "test" or "date". That word is more likely a value than a program.
		if inner.Always && !inner.Across {
			continue
		}
		if inner.Scope == WholeInput || inner.Concat {
			c.markNonFilter("may run " + inner.Name)
		}
		return
	}
}

// markPerLine classifies c as treating each line independently.
func (c *Command) markPerLine() { c.Scope, c.Why = PerLine, c.Name+" treats each line alone" }

// markCrossLine classifies c as WholeInput because its output for one line depends on other lines. phrase gives the
// reason, as the rest of a sentence that begins with the program's name.
func (c *Command) markCrossLine(phrase string) {
	c.markNonFilter(phrase)
	c.Across = true
}

// markNonFilter classifies c as WholeInput. Called directly, it is for a command that does not act as a filter on its
// input lines; markCrossLine builds on it. phrase gives the reason, as the rest of a sentence that begins with the
// program's name.
func (c *Command) markNonFilter(phrase string) {
	// Concat marks a compressor, and JSON a tool that reads JSON values. Both apply only to PerLine commands.
	c.Scope, c.Why, c.Concat, c.JSON = WholeInput, c.Name+" "+phrase, false, false
}

// markUncertain classifies c as WholeInput because it cannot be proved to treat each line independently.
func (c *Command) markUncertain(phrase string) {
	c.markCrossLine(phrase)
	c.Doubt = true
}

// inList reports whether a space-separated list contains word.
func inList(list, word string) bool { return slices.Contains(strings.Fields(list), word) }
