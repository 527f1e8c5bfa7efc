package deadreason

import (
	"regexp"
	"strings"
)

const tracebackHeader = "Traceback (most recent call last):"

// exceptionPattern matches the last call of a traceback, with its indented source. Group 1 is the line after that.
var exceptionPattern = regexp.MustCompile(`(?m)^  File ".*\n(?:[ \t].*\n)*(\S.*)`)

// pythonMessage returns the type and the first line of the last exception, if reason starts with a traceback of Python.
// Otherwise it returns "". A traceback that only follows other text may have been logged and handled.
func pythonMessage(reason string) string {
	firstLine, _, _ := strings.Cut(reason, "\n")
	matches := exceptionPattern.FindAllStringSubmatch(reason, -1)
	if !strings.HasSuffix(firstLine, tracebackHeader) || len(matches) == 0 {
		return ""
	}
	return matches[len(matches)-1][1]
}
