package shellcmd

// This file describes how well-known programs report their results: which exit codes mean success, and whether they
// buffer their output. Buffering matters when weir sends a program one line and waits for the response.

import (
	"slices"
	"strings"
)

// DefaultOKCodes returns the exit codes with which a command has processed its input successfully, unless the user lists
// others. These are 0, and also 1 if the last program exits with 1 when it finds nothing, as grep does. The command is
// the argument list argv or, if that is empty, shellText.
func DefaultOKCodes(argv []string, shellText string) []int {
	if cs := Commands(argv, shellText); len(cs) > 0 {
		return append([]int{0}, cs[len(cs)-1].OK...) // OK lists the program's nonzero exit codes that mean success.
	}
	return []int{0}
}

// UnbufferedHint suggests how to turn off output buffering, such as "sed -u", for the first program of a command that
// is known to buffer. It returns "" if there is no such program.
func UnbufferedHint(argv []string, shellText string) string {
	for _, c := range Commands(argv, shellText) {
		if hint := unbufferedHint(c); hint != "" {
			return hint
		}
	}
	return ""
}

// unbufferedHint is UnbufferedHint for a single program. The behavior was measured with GNU sed 4.9, grep 3.11, jq 1.7
// and mawk 1.3.4.
func unbufferedHint(c Command) string {
	hasWordContaining := func(parts ...string) bool {
		return slices.ContainsFunc(c.Words, func(word string) bool {
			return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(word, part) })
		})
	}
	isUnbufferedFlag := func(word string) bool { return strings.HasPrefix(word, "-") && strings.Contains(word, "u") }
	switch c.Name {
	case "sed":
		if !slices.ContainsFunc(c.Words, isUnbufferedFlag) { // -u, -nu, --unbuffered
			return "sed -u"
		}
	case "grep", "egrep", "fgrep", "rg":
		if !hasWordContaining("--line-buffered") {
			return c.Name + " --line-buffered"
		}
	case "jq":
		if !hasWordContaining("--unbuffered") {
			return "jq --unbuffered"
		}
	case "awk", "mawk": // fflush does not help with mawk, which also buffers its input.
		if !hasWordContaining("interactive") {
			return "mawk -Winteractive"
		}
	case "gawk":
		if !hasWordContaining("fflush") {
			return "gawk with fflush() after each print"
		}
	case "perl":
		isInlineScriptFlag := func(word string) bool { return strings.HasPrefix(word, "-") && strings.ContainsAny(word, "eE") }
		if slices.ContainsFunc(c.Words, isInlineScriptFlag) && !hasWordContaining("$|", "autoflush") { // A script in a file may flush.
			return "perl with $| = 1"
		}
	case "cut", "tr":
		if !hasWordContaining("stdbuf") {
			return "stdbuf -oL " + c.Name
		}
	}
	return ""
}

// HasJQThatMaySkipLines reports whether one of the commands is a jq that may print nothing for an input line, because
// it filters lines or does not catch errors. That matters if weir waits for a response to each line.
func HasJQThatMaySkipLines(cs []Command) bool {
	return slices.ContainsFunc(cs, func(c Command) bool {
		text := strings.Join(c.Words, " ")
		return c.Name == "jq" && (!strings.Contains(text, "catch") || strings.Contains(text, "select(") || strings.Contains(text, "empty"))
	})
}
