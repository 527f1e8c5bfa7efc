package shellcmd

// This file says how known programs answer: by which exit codes, and whether at once.

import (
	"slices"
	"strings"
)

// DefaultOKCodes returns the exit codes that ack by default: 0, and also 1 where the last program exits 1 when it
// finds nothing, as grep does.
func DefaultOKCodes(exec []string, sh string) []int {
	if cs := Commands(exec, sh); len(cs) > 0 {
		return append([]int{0}, cs[len(cs)-1].OK...)
	}
	return []int{0}
}

// UnbufferedHint returns what to write so that a program of a command does not buffer its output, such as "sed -u";
// "" where none is known to buffer.
func UnbufferedHint(exec []string, sh string) string {
	for _, c := range Commands(exec, sh) {
		if fix := unbuffered(c); fix != "" {
			return fix
		}
	}
	return ""
}

// unbuffered is Unbuffered of one command (measured with GNU sed 4.9, grep 3.11, jq 1.7,
// mawk 1.3.4).
func unbuffered(c Command) string {
	has := func(parts ...string) bool {
		return slices.ContainsFunc(c.Words, func(word string) bool {
			return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(word, part) })
		})
	}
	u := func(word string) bool { return strings.HasPrefix(word, "-") && strings.Contains(word, "u") }
	switch c.Name {
	case "sed":
		if !slices.ContainsFunc(c.Words, u) { // -u, -nu, --unbuffered
			return "sed -u"
		}
	case "grep", "egrep", "fgrep", "rg":
		if !has("--line-buffered") {
			return c.Name + " --line-buffered"
		}
	case "jq":
		if !has("--unbuffered") {
			return "jq --unbuffered"
		}
	case "awk", "mawk": // fflush does not help mawk, which waits for more to read
		if !has("interactive") {
			return "mawk -Winteractive"
		}
	case "gawk":
		if !has("fflush") {
			return "gawk with fflush() after each print"
		}
	case "perl":
		inline := func(word string) bool { return strings.HasPrefix(word, "-") && strings.ContainsAny(word, "eE") }
		if slices.ContainsFunc(c.Words, inline) && !has("$|", "autoflush") { // A script in a file may flush.
			return "perl with $| = 1"
		}
	case "cut", "tr":
		if !has("stdbuf") {
			return "stdbuf -oL " + c.Name
		}
	}
	return ""
}

// HasJQThatMaySkipLines reports whether a jq among the commands may answer a line by nothing.
func HasJQThatMaySkipLines(cs []Command) bool {
	return slices.ContainsFunc(cs, func(c Command) bool {
		text := strings.Join(c.Words, " ")
		return c.Name == "jq" && (!strings.Contains(text, "catch") || strings.Contains(text, "select(") || strings.Contains(text, "empty"))
	})
}
