package shellcmd

// This file provides the queries that the checks of a pipeline file use to warn about a role's command line. A command
// has the scope PerLine if it treats each line independently, and so may run on blocks of lines in parallel.

import (
	"regexp"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// Commands returns the programs of a command in the order in which they are written. The command is the argument list
// argv or, if that is empty, the shell text. Commands descends into sh -c, but not into $(…). It returns nil for a text
// that cannot be parsed.
func Commands(argv []string, text string) []Command {
	if len(argv) > 0 {
		return classifyWords(literalWords(argv)).flatten()
	}
	file, _, err := parseShell(text)
	if err != nil {
		return nil
	}
	var cs []Command
	// otherInputNodes holds the statements with a redirected stdin or named input files, and the while loops. The commands inside
	// them are taken not to read the role's input.
	var otherInputNodes []syntax.Node
	isPerLine := make(map[syntax.Command]bool) // commands that treat each line independently, given the rest of their shell pipeline
	syntax.Walk(file, func(node syntax.Node) bool {
		switch node := node.(type) {
		case *syntax.Stmt:
			parts := pipelineParts(node)
			for i, s := range classifyPipeline(parts) {
				isPerLine[parts[i].Cmd] = isPerLine[parts[i].Cmd] || s.Scope == PerLine
			}
			isRedirected := slices.ContainsFunc(node.Redirs, func(r *syntax.Redirect) bool { return strings.HasPrefix(r.Op.String(), "<") })
			if isRedirected || readsOnlyOtherFiles(file, parts[0]) {
				otherInputNodes = append(otherInputNodes, node)
			}
		case *syntax.WhileClause:
			otherInputNodes = append(otherInputNodes, node)
		case *syntax.CallExpr:
			for _, c := range classifyCall(node).flatten() {
				// c.Across is set if the command works across lines, as sort does. Clear it if its shell pipeline makes the command
				// PerLine, or if the lines in question are not the role's input.
				c.Across = c.Across && !isPerLine[node] && !slices.ContainsFunc(otherInputNodes, func(n syntax.Node) bool { return n.End().After(node.Pos()) })
				cs = append(cs, c)
			}
			return false
		}
		return true
	})
	return cs
}

// NeedsAllLines reports whether c is a known tool whose output depends on several lines of its input.
func (c Command) NeedsAllLines() bool { return c.Across && !c.Doubt }

// HasSubstitution reports whether a command, which is given as for Commands, has a $(…). That may consume its input.
func HasSubstitution(argv []string, text string) bool {
	if len(argv) > 0 {
		text = classifyWords(literalWords(argv)).script
	}
	file, _, err := parseShell(text)
	return err == nil && hasNode[*syntax.CmdSubst](file, nil)
}

// orderedSortFlag matches the flags with which the result of sort depends on the order of its input.
var orderedSortFlag = regexp.MustCompile(`^(-[a-zA-Z]*[sumcC]|--(st|u|m|ch))`)

// IgnoresOrder reports whether a command starts by sorting or counting its lines.
func IgnoresOrder(argv []string, text string) bool {
	commands := Commands(argv, text)
	if len(commands) == 0 || !commands[0].NeedsAllLines() {
		return false
	}
	first := commands[0]
	return first.Name == "wc" || first.Name == "sort" && !slices.ContainsFunc(first.args, orderedSortFlag.MatchString)
}

// flatten returns the commands of the script if c is sh -c, and otherwise c itself. It returns nothing if c runs no
// program, as with the variable assignment A=1.
func (c Command) flatten() []Command {
	switch {
	case c.script != "":
		return Commands(nil, c.script)
	case c.Name == "":
		return nil
	}
	return []Command{c}
}

// HasUnclosedQuote reports whether a shell text ends inside quotes.
func HasUnclosedQuote(text string) bool {
	_, _, err := parseShell(text)
	return err != nil && strings.Contains(err.Error(), "without closing quote")
}

// OverwrittenFile returns a file that each run of a command overwrites, or "". If weir runs the command once for each
// block of lines, that file ends up with the output for only one block.
//
// A name that contains an expansion does not count, because it may differ between runs. Neither does a file that the
// command mentions twice, which is probably a temporary file.
func OverwrittenFile(argv []string, text string) string {
	var files, words []string
	for _, c := range Commands(argv, text) {
		files, words = append(files, c.outputFiles()...), append(words, c.Words...)
	}
	if len(argv) > 0 {
		text = classifyWords(literalWords(argv)).script
	}
	for _, r := range redirections(text) {
		words = append(words, unquoteWord(r.Word).text)
		if (r.Op == syntax.RdrOut || r.Op == syntax.RdrClob || r.Op == syntax.RdrAll) && (r.N == nil || r.N.Value == "1") { // >, >| or &> of stdout
			files = append(files, unquoteWord(r.Word).text)
		}
	}
	for _, file := range files {
		mentions := slices.DeleteFunc(slices.Clone(words), func(w string) bool { return w != file })
		// isStoredFile rules out "-" and devices.
		if isStoredFile(file) && !strings.Contains(file, "$") && len(mentions) <= 1 {
			return file
		}
	}
	return ""
}

// redirections returns all redirections in a shell text, including those in nested sh -c scripts.
func redirections(text string) (all []*syntax.Redirect) {
	file, _, err := parseShell(text)
	if err != nil {
		return nil
	}
	for node := range syntax.Preorder(file) {
		switch node := node.(type) {
		case *syntax.Redirect:
			all = append(all, node)
		case *syntax.CallExpr:
			all = append(all, redirections(classifyCall(node).script)...)
		}
	}
	return all
}

// outputFiles returns the files that a known tool overwrites because its arguments name them, as in sort -o FILE.
func (c Command) outputFiles() (files []string) {
	// hasArg reports whether c has one of the space-separated words as an argument.
	hasArg := func(words string) bool {
		return slices.ContainsFunc(c.args, func(a string) bool { return inList(words, a) })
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
		case inList("cp install", c.Name) && hasArg("/dev/stdin /dev/fd/0") || c.Name == "sponge" && !hasArg("-a"):
			files = []string{arg} // The destination is the last argument, so each one replaces the one before.
		case inList("sort shuf iconv zstd", c.Name):
			// The file follows -o or --output, or is part of the same argument. value differs from arg only for --output=FILE.
			if i > 0 && (c.args[i-1] == "--output" || dashOFlagPattern.MatchString(c.args[i-1])) || value != arg {
				files = append(files, value)
			} else if len(arg) > 2 && strings.HasPrefix(arg, "-o") {
				files = append(files, arg[2:])
			}
		case inList("awk gawk mawk nawk", c.Name):
			if m := awkOutputFile.FindStringSubmatch(arg); m != nil {
				files = append(files, m[1])
			}
		case c.Name == "sed":
			if m := sedOutputFile.FindStringSubmatch(arg); m != nil {
				files = append(files, m[1])
			}
		}
	}
	return files
}

var (
	dashOFlagPattern = regexp.MustCompile(`^-[a-zA-Z]*o$`)
	awkOutputFile    = regexp.MustCompile(`print[^;{}>]*>\s*"([^"]+)"\s*(?:[;}\n]|$)`)
	sedOutputFile    = regexp.MustCompile(`(?:^|[;/])w ([\w./-]*[\w.])$`)
)
