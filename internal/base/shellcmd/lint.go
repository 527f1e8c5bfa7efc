package shellcmd

// What a check of a pipeline file asks about a command line.

import (
	"regexp"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// Commands returns the programs of an argument list, or else of a text for sh, in the order in which they are written. It
// looks into sh -c, but not into $(…). A text that cannot be parsed has none.
func Commands(argv []string, text string) []Command {
	if len(argv) > 0 {
		return ofWords(literals(argv)).opened()
	}
	file, _, err := parse(text)
	if err != nil {
		return nil
	}
	var cs []Command
	var fed []syntax.Node // The input of these is not that of the text.
	exact := make(map[syntax.Command]bool)
	syntax.Walk(file, func(node syntax.Node) bool {
		switch node := node.(type) {
		case *syntax.Stmt:
			parts := piped(node)
			for i, s := range ofPipeline(parts) {
				exact[parts[i].Cmd] = exact[parts[i].Cmd] || s.Scope == PerLine
			}
			if slices.ContainsFunc(node.Redirs, func(r *syntax.Redirect) bool { return strings.HasPrefix(r.Op.String(), "<") }) {
				fed = append(fed, node)
			}
		case *syntax.WhileClause:
			fed = append(fed, node)
		case *syntax.CallExpr:
			for _, c := range ofCall(node).opened() {
				c.Across = c.Across && !exact[node] && !slices.ContainsFunc(fed, func(n syntax.Node) bool { return n.End().After(node.Pos()) })
				cs = append(cs, c)
			}
			return false
		}
		return true
	})
	return cs
}

// opened is the commands within sh -c, or c alone, or none for a mere assignment.
func (c Command) opened() []Command {
	switch {
	case c.script != "":
		return Commands(nil, c.script)
	case c.Name == "":
		return nil
	}
	return []Command{c}
}

// HasUnclosedQuote reports whether a text ends within quotes.
func HasUnclosedQuote(text string) bool {
	_, _, err := parse(text)
	return err != nil && strings.Contains(err.Error(), "without closing quote")
}

// OverwrittenFile returns a file that each run of a command replaces, or "". A name with an expansion may differ from run to
// run, and does not count. Nor does a file that the command names again, as it does with a temporary one.
func OverwrittenFile(argv []string, text string) string {
	var files, words []string
	for _, c := range Commands(argv, text) {
		files, words = append(files, c.overwritten()...), append(words, c.Words...)
	}
	if len(argv) > 0 {
		text = ofWords(literals(argv)).script
	}
	for _, r := range redirections(text) {
		words = append(words, wordOf(r.Word).text)
		if (r.Op == syntax.RdrOut || r.Op == syntax.RdrClob || r.Op == syntax.RdrAll) && (r.N == nil || r.N.Value == "1") {
			files = append(files, wordOf(r.Word).text)
		}
	}
	for _, file := range files {
		named := slices.DeleteFunc(slices.Clone(words), func(w string) bool { return w != file })
		if isFile(file) && !strings.Contains(file, "$") && len(named) <= 1 {
			return file
		}
	}
	return ""
}

// redirections returns those of a text, and of each sh -c in it.
func redirections(text string) (all []*syntax.Redirect) {
	file, _, err := parse(text)
	if err != nil {
		return nil
	}
	for node := range syntax.Preorder(file) {
		switch node := node.(type) {
		case *syntax.Redirect:
			all = append(all, node)
		case *syntax.CallExpr:
			all = append(all, redirections(ofCall(node).script)...)
		}
	}
	return all
}

// overwritten returns the files that a tool replaces by its own arguments.
func (c Command) overwritten() (files []string) {
	has := func(words string) bool {
		return slices.ContainsFunc(c.args, func(a string) bool { return listed(words, a) })
	}
	for i, arg := range c.args {
		value, _ := strings.CutPrefix(arg, "--output=")
		switch {
		case c.Name == "tee":
			if arg == "--append" || !strings.HasPrefix(arg, "--") && strings.HasPrefix(arg, "-") && strings.Contains(arg, "a") {
				return nil
			}
			if !strings.HasPrefix(arg, "-") {
				files = append(files, arg)
			}
		case c.Name == "dd" && strings.HasPrefix(arg, "of="):
			if all := strings.Join(c.args, " "); !strings.Contains(all, "append") || !strings.Contains(all, "notrunc") {
				files = append(files, arg[len("of="):])
			}
		case listed("cp install", c.Name) && has("/dev/stdin /dev/fd/0") || c.Name == "sponge" && !has("-a"):
			files = []string{arg}
		case listed("sort shuf iconv zstd", c.Name):
			if i > 0 && (c.args[i-1] == "--output" || outputFlag.MatchString(c.args[i-1])) || value != arg {
				files = append(files, value)
			} else if len(arg) > 2 && strings.HasPrefix(arg, "-o") {
				files = append(files, arg[2:])
			}
		case listed("awk gawk mawk nawk", c.Name):
			if m := awkOutput.FindStringSubmatch(arg); m != nil {
				files = append(files, m[1])
			}
		case c.Name == "sed":
			if m := sedOutput.FindStringSubmatch(arg); m != nil {
				files = append(files, m[1])
			}
		}
	}
	return files
}

var (
	outputFlag = regexp.MustCompile(`^-[a-zA-Z]*o$`)
	awkOutput  = regexp.MustCompile(`print[^;{}>]*>\s*"([^"]+)"\s*(?:[;}\n]|$)`)
	sedOutput  = regexp.MustCompile(`(?:^|[;/])w ([\w./-]*[\w.])$`)
)
