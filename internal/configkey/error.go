package configkey

import (
	"fmt"
	"strings"
)

// Pos is a place in a pipeline file. Line and Col count from 1, Col in characters; Line 0 is the
// file as a whole.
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

// Error says what is wrong with a pipeline file, in a sentence.
type Error struct {
	Pos
	Text string
}

func (e *Error) Error() string { return e.Pos.String() + ": " + e.Text }

// NotYetError says that a pipeline file asks for what this version does not have.
type NotYetError struct {
	Pos
	What string // as written: merge, mode: line
}

func (e *NotYetError) Error() string { return fmt.Sprintf("%s: %q is not there yet", e.Pos, e.What) }

// sentenceBytesMax is how many bytes of an error are shown: it may quote a long text of the file.
const sentenceBytesMax = 500

// Truncate shortens an error that repeats too much of the file.
func Truncate(s string) string {
	if len(s) <= sentenceBytesMax {
		return s
	}
	return strings.ToValidUTF8(s[:sentenceBytesMax], "") + "…"
}

// JoinOr names the candidates, as in "copy or split".
func JoinOr(words []string) string {
	n := len(words)
	if n == 1 {
		return words[0]
	}
	return strings.Join(words[:n-1], ", ") + " or " + words[n-1]
}
