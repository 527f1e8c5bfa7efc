package jsonl

import (
	"errors"
	"io"
	"unicode/utf8"
)

// A Layout says how a text becomes JSON Lines.
type Layout int

// The layouts.
const (
	Lines     Layout = iota // The text is taken as it is.
	Documents               // Each document becomes a line.
	Elements                // The text is one array, and each element becomes a line.
)

// LayoutOfFile returns the layout of a file that is named as JSON. head has its first HeadBytes, or all of a shorter file.
//
// A file is Lines only if it starts with a complete document, or with an object that is one bad line. A Splitter thus finds the
// damage in any other.
func LayoutOfFile(head []byte) Layout {
	head = head[:min(len(head), HeadBytes)]
	text := trimLeadingBlanks(head)
	if len(text) == 0 || text[0] >= utf8.RuneSelf { // The reader has better errors for UTF-16 and for binary data.
		return Lines
	}
	end, err := valueEnd(text)
	needsSplit, _ := NeedsSplit(head)
	switch {
	case text[0] == '[' && (err != nil || IsBlank(text[end:])):
		return Elements
	case needsSplit, errors.Is(err, io.ErrUnexpectedEOF), err != nil && text[0] != '{':
		return Documents
	}
	return Lines
}

// NewElementSplitter returns a Splitter for the layout Elements, which fails if anything follows the array.
func NewElementSplitter(maxLineBytes int) *Splitter {
	path, _ := ParsePath(".[]") // The path is valid.
	s := NewSplitter(path, maxLineBytes)
	s.isOneArray = true
	return s
}
