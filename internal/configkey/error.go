package configkey

import (
	"fmt"
	"strings"
)

// Pos is a position in a pipeline file. Line and Col count from 1, and Col counts characters. Line 0 refers to the
// entire file.
type Pos struct {
	File      string
	Line, Col int
}

func (p Pos) String() string {
	if p.Line == 0 {
		return p.File
	}
	return fmt.Sprintf("%s:%d:%d", p.File, p.Line, p.Col)
}

// An Error describes a problem at a position in a pipeline file. Text is one sentence.
type Error struct {
	Pos
	Text string
}

func (e *Error) Error() string { return e.Pos.String() + ": " + e.Text }

// A NotYetError reports that a pipeline file uses a feature that is planned, but not implemented in this version.
type NotYetError struct {
	Pos
	What string // the feature as the file spells it, such as "merge" or "mode: line"
}

func (e *NotYetError) Error() string { return fmt.Sprintf("%s: %q does not exist yet", e.Pos, e.What) }

// maxMessageBytes limits the length of an error message, which may quote a long text from the file.
const maxMessageBytes = 600

// Truncate returns s if it has at most maxMessageBytes. Otherwise it cuts s to that length, removes any invalid UTF-8,
// and appends an ellipsis.
func Truncate(s string) string {
	if len(s) <= maxMessageBytes {
		return s
	}
	return strings.ToValidUTF8(s[:maxMessageBytes], "") + "…"
}

// JoinOr formats alternatives for a message, as in "a, b or c". words must not be empty.
func JoinOr(words []string) string {
	n := len(words)
	if n == 1 {
		return words[0]
	}
	return strings.Join(words[:n-1], ", ") + " or " + words[n-1]
}
