// Package outputsplit splits the output that a program produced for one block of lines into records of bounded size.
//
// The IDs of downstream records depend on where the output is split. The split points must therefore be the same
// whether one node processed the block or several, and must not change between releases.
package outputsplit

import (
	"bytes"
	"iter"
)

// Records splits text, which consists of complete lines, into record bodies without their final newlines.
//
// If all of text fits into one body of up to maxRecordBytes, it is not split. Otherwise each body has as many lines as
// fit into maxRecordBytes - 1, and at least one line. The two limits differ by a byte, but neither can change, because
// that would move the split points.
func Records(text []byte, maxRecordBytes int) iter.Seq[[]byte] {
	if len(text) == maxRecordBytes+1 { // The text fits exactly, not counting its final newline.
		return splitAtNewlines(text, maxRecordBytes+1)
	}
	return splitAtNewlines(text, maxRecordBytes)
}

// RecordsInclusive is like Records, but the limit is inclusive: a body may have exactly maxRecordBytes. It is used for
// the output of a program that is started once per block.
func RecordsInclusive(text []byte, maxRecordBytes int) iter.Seq[[]byte] {
	return splitAtNewlines(text, maxRecordBytes+1)
}

// splitAtNewlines yields bodies of at most limit bytes, counting the final newline that it removes. A longer line
// becomes a body of its own.
func splitAtNewlines(text []byte, limit int) iter.Seq[[]byte] {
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
