package deadreason

import (
	"regexp"
	"slices"
	"strings"
)

// Unlike Python, Node.js prints an error's message first. The report of an uncaught error has these parts:
//
//	throw new Error("no such user")    the source, and a marker below it
//	^
//
//	Error: no such user                the message, which may have several lines
//	    at main (/app/w.js:1:7) {      the stack, unless something other than an Error was thrown
//	  code: 'E1'                       properties
//	}
//
//	Node.js v20.20.2
//
// A program that catches an error and prints it has only the message, the stack and the properties.
var (
	nodeVersionPattern = regexp.MustCompile(`\nNode\.js v\d\S*$`)
	nodeMarkerPattern  = regexp.MustCompile(`\n[ \t]*\^+\n+(.+)`)
	nodeMessagePattern = regexp.MustCompile(`^(?:\S+: )?[\w.]*(?:Error|Exception)\b[^:]*: `)
)

const nodeFramePrefix = "    at "

// nodeMessage returns the first line of the message if text ends with an error of Node.js, and otherwise "".
func nodeMessage(text string) string {
	if version := nodeVersionPattern.FindStringIndex(text); version != nil {
		text = strings.TrimSpace(text[:version[0]])
		if markers := nodeMarkerPattern.FindAllStringSubmatch(text, -1); markers != nil {
			return markers[len(markers)-1][1]
		}
	}
	lines, hasStack := strings.Split(text, "\n"), false
	for ; len(lines) > 1; lines = lines[:len(lines)-1] {
		last := lines[len(lines)-1]
		if isProperty := last == "}" && !hasStack; !isProperty && !strings.HasPrefix(last, "  ") {
			break
		}
		hasStack = hasStack || strings.HasPrefix(last, nodeFramePrefix)
	}
	if !hasStack {
		return ""
	}
	for _, line := range slices.Backward(lines) {
		if strings.HasPrefix(line, nodeFramePrefix) { // The line belongs to an earlier error.
			break
		}
		if nodeMessagePattern.MatchString(line) {
			return line
		}
	}
	return lines[len(lines)-1]
}
