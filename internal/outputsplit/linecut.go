// Package outputsplit cuts the answers to the lines of a block into records. The IDs downstream depend on the cut, so it is the same
// whether one node has answered or several, and in every release.
package outputsplit

import (
	"bytes"
	"iter"
)

// Records yields the bodies that a text of whole lines becomes, without their final newlines. A text that fits into recordMax bytes is
// one body. Otherwise each has as many lines as stay below that size, or a single line.
func Records(text []byte, recordMax int) iter.Seq[[]byte] {
	if len(text) == recordMax+1 {
		return cut(text, recordMax+1)
	}
	return cut(text, recordMax)
}

// FullRecords is Records for the output of a program that starts for each block. Each body has as many lines as fit into recordMax bytes.
func FullRecords(text []byte, recordMax int) iter.Seq[[]byte] { return cut(text, recordMax+1) }

// cut yields bodies that have at most limit bytes with their final newline, or a single line.
func cut(text []byte, limit int) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for rest := text; len(rest) > 0; {
			end := bytes.LastIndexByte(rest[:min(len(rest), limit)], '\n')
			if end < 0 {
				end = bytes.IndexByte(rest, '\n')
			}
			if !yield(rest[:end]) {
				return
			}
			rest = rest[end+1:]
		}
	}
}
