// Package linecut cuts the answers to the lines of a block into records. The IDs downstream depend on the cut, so it is the same
// whether one node has answered or several, and in every release.
package linecut

import (
	"bytes"
	"iter"
)

// Records yields the bodies that a text of whole lines becomes, without their final newlines. A text that fits into recordMax bytes is
// one body. Otherwise each has as many lines as stay below that size, or a single line.
func Records(text []byte, recordMax int) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		limit := recordMax
		if len(text) == recordMax+1 {
			limit++
		}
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
