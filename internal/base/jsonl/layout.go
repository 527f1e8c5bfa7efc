package jsonl

import (
	"errors"
	"io"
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
// Only a file whose first document is complete may be Lines, so that a Splitter finds the truncation of any other.
func LayoutOfFile(head []byte) Layout {
	head = head[:min(len(head), HeadBytes)]
	text := trimLeadingBlanks(head)
	if len(text) == 0 || text[0] != '{' && text[0] != '[' {
		return Lines
	}
	end, err := valueEnd(text)
	if text[0] == '[' && (err != nil || IsBlank(text[end:])) {
		return Elements
	}
	if needsSplit, _ := NeedsSplit(head); needsSplit || errors.Is(err, io.ErrUnexpectedEOF) {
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
