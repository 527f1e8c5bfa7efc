package shellcmd

// Simple commands: their words, and the program behind wrappers such as env.

import (
	"path"
	"regexp"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// Command is one program of a command line, and what the table says of it. Its Stage has no Text.
type Command struct {
	Stage
	Words []string // All words without their quotes, those before the program's name too.
	// Across says that it is Whole for what it does with the lines of its input, and not because it ignores them.
	Across bool
	// Doubt says that it is Whole only because the table cannot tell.
	Doubt bool
	// Always says that no flag or script makes it Each.
	Always bool

	args   []string // The words behind the name.
	script string   // The text of sh -c.
}

// word is a word of a command without its quotes.
type word struct {
	text    string
	expands bool // The shell may make something else of it.
}

func literals(argv []string) []word {
	words := make([]word, len(argv))
	for i, arg := range argv {
		words[i].text = arg
	}
	return words
}

var (
	escaped       = regexp.MustCompile(`(?s)\\(.)`)
	escapedQuoted = regexp.MustCompile("\\\\([$`\"\\\\])")
	// expanding finds patterns of file names, a home directory, and the braces and $'…' of bash.
	expanding  = regexp.MustCompile(`[*?]|\[.|^~|\{.*(,|\.\.)|\$$`)
	assignment = regexp.MustCompile(`^[A-Za-z_]\w*=`)
)

// wordOf removes the quotes of a word. An expansion leaves a $ in the text.
func wordOf(w *syntax.Word) (out word) {
	var add func(parts []syntax.WordPart, quoted bool)
	add = func(parts []syntax.WordPart, quoted bool) {
		for i, part := range parts {
			switch part := part.(type) {
			case *syntax.Lit:
				if quoted {
					out.text += escapedQuoted.ReplaceAllString(part.Value, "$1")
					continue
				}
				bare := escaped.ReplaceAllString(part.Value, "_")
				if i == len(parts)-1 {
					bare = strings.TrimSuffix(bare, "$")
				}
				out.text += escaped.ReplaceAllString(part.Value, "$1")
				out.expands = out.expands || expanding.MatchString(bare)
			case *syntax.SglQuoted:
				out.text += part.Value
			case *syntax.DblQuoted:
				add(part.Parts, true)
			default:
				out.text, out.expands = out.text+"$", true
			}
		}
	}
	add(w.Parts, false)
	return out
}

func ofCall(call *syntax.CallExpr) Command {
	words := make([]word, len(call.Args))
	for i, arg := range call.Args {
		words[i] = wordOf(arg)
	}
	return ofWords(words)
}

// wrapper is a program that runs the command behind its own words.
type wrapper struct {
	valued   string // Its flags that take the next word.
	plain    string // Its other flags.
	operands int    // The words between its flags and the command.
}

var wrappers = map[string]wrapper{
	"env":  {valued: "-u --unset -C --chdir", plain: "-i --ignore-environment"},
	"nice": {valued: "-n --adjustment"}, "ionice": {valued: "-c -n --class --classdata"},
	"stdbuf": {valued: "-i -o -e --input --output --error"}, "taskset": {plain: "-c --cpu-list", operands: 1},
	"timeout": {valued: "-s -k --signal --kill-after", plain: "--foreground --preserve-status", operands: 1},
	"time":    {valued: "-f -o --format --output"}, "sudo": {valued: "-u -g --user --group", plain: "-n -E -H"},
	"command": {}, "exec": {}, "nohup": {}, "setsid": {}, "busybox": {}, "toybox": {},
}

// unwrap returns the words from the name of the program that does the work. sure says that the table knows all flags before it.
func unwrap(words []word) (_ []word, sure bool) {
	sure = true
	for len(words) > 0 {
		w, wraps := wrappers[path.Base(words[0].text)]
		if !wraps {
			break
		}
		i := 1
		for ; i < len(words) && (strings.HasPrefix(words[i].text, "-") || assignment.MatchString(words[i].text)); i++ {
			arg := words[i].text
			if listed(w.valued, arg) {
				i++
			}
			_, known := flags{plain: w.plain, valued: w.valued}.read(&Command{args: []string{arg}})
			sure = sure && known && arg != "-"
		}
		words = words[min(i+w.operands, len(words)):]
	}
	return words, sure
}

// ofWords looks a command up in the table.
func ofWords(all []word) Command {
	var c Command
	for _, w := range all {
		c.Words = append(c.Words, w.text)
	}
	words, sure := unwrap(all)
	if len(words) == 0 {
		c.Stage = once("", "the command runs no program on its input")
		return c
	}
	c.Name, c.args = path.Base(words[0].text), c.Words[len(all)-len(words)+1:]
	expands := slices.ContainsFunc(words[1:], func(w word) bool { return w.expands })
	c.Why = "the table does not know " + c.Name
	judge := toolNamed(c.Name)
	switch i := slices.IndexFunc(c.args, shellFlagC.MatchString); {
	case listed(shells, c.Name) && i >= 0 && i+1 < len(c.args):
		c = c.ofScript(c.args[:i+1], c.args[i+1])
		if c.Scope == Unknown && words[i+2].expands {
			c.apart("is in a text that the shell expands")
		}
	case judge != nil && (installed(words[0].text) || language(c.Name) != ""):
		judge(&c)
	case words[0].expands && strings.ContainsAny(c.Name, "$*?[{"):
		c.apart("is a program that the shell chooses")
	case installed(words[0].text):
		c.launcher()
	}
	if !sure && (c.Scope != WholeInput || c.squeezes) {
		c.doubt("follows a flag that the table does not know")
		c.squeezes = false
	}
	if (c.Scope == PerLine || c.squeezes) && expands {
		c.doubt("has a word that the shell expands")
		c.squeezes = false
	}
	return c
}

// installed reports whether a path names a tool of the system. A user's own ./sort may do anything.
func installed(program string) bool {
	return !strings.Contains(program, "/") || path.IsAbs(program) && strings.HasSuffix(path.Dir(program), "bin")
}

var shellFlagC = regexp.MustCompile(`^-[a-z]*c[a-z]*$`)

// plainShellFlags matches flags of a shell that change nothing about one pipeline.
var plainShellFlags = regexp.MustCompile(`^(-[eux]+ )*-[eux]*c[eux]*$`)

// ofScript judges sh -c by its flags and its text.
func (c Command) ofScript(options []string, text string) Command {
	file, _, err := parse(text)
	if err != nil {
		c.doubt("has a text that cannot be read")
		return c
	}
	c.Stage = ofList(file.Stmts)
	c.script = text
	if !plainShellFlags.MatchString(strings.Join(options, " ")) || strings.IndexAny(text, "-+") == 0 {
		c.doubt("has a flag that the table does not know")
		c.squeezes = false
	}
	return c
}

// launcher judges an unknown program that may run a known tool, as in flock lock sort, or ssh host 'sort -n'.
func (c *Command) launcher() {
	for i, arg := range c.args {
		if strings.ContainsAny(arg, " \t\n|;&") { // It may be a text for a shell.
			for _, inner := range Commands(nil, arg) {
				if inner.Across || inner.Concat {
					c.apart("may run " + inner.Name)
					return
				}
			}
		}
		words := append(strings.Fields(arg), c.args[i+1:]...)
		if len(words) == 0 || toolNamed(path.Base(words[0])) == nil {
			continue
		}
		inner := ofWords(literals(words))
		if inner.Always && !inner.Across {
			continue // A word such as test or date is more likely a value.
		}
		if inner.Scope == WholeInput || inner.Concat {
			c.apart("may run " + inner.Name)
		}
		return
	}
}

// each, whole, apart and doubt are the verdicts of the table. The phrase follows the program's name.
func (c *Command) each() { c.Scope, c.Why = PerLine, c.Name+" treats each line alone" }

func (c *Command) whole(phrase string) {
	c.apart(phrase)
	c.Across = true
}

// apart is for a command that does not work on the lines of its input.
func (c *Command) apart(phrase string) {
	c.Scope, c.Why, c.Concat, c.JSON = WholeInput, c.Name+" "+phrase, false, false
}

func (c *Command) doubt(phrase string) {
	c.whole(phrase)
	c.Doubt = true
}

// listed reports whether a list with spaces between its words has the word.
func listed(list, word string) bool { return slices.Contains(strings.Fields(list), word) }
