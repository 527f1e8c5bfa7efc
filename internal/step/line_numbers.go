package step

import (
	"encoding/base64"
	"strconv"
	"strings"

	"weir/internal/record/fieldprune"
)

// This file encodes and decodes stream.HeaderAt, the header that maps the lines of a record to their line numbers in
// the original input. It lets an error name the input line even after earlier steps have dropped or added lines. The
// header has two forms:
//
//	1234 in.jsonl        the lines of the record are lines 1234, 1235 and so on
//	1234+BITS in.jsonl   a step has dropped or added lines
//
// BITS is a base64 bitmap, read from the lowest bit of each byte. A 1 assigns the current input line number to the next
// line of the record, and a 0 advances to the next input line. After 1234, the bits 1, 0, 0, 1, 1 thus number three lines
// as 1234, 1236 and 1236.

// maxLineBitmapBits limits the bitmap to 3 KiB of base64, out of the 4 KiB available for all headers. A step that only
// drops lines needs at most two bits for each input line, so the limit allows for MaxNumberedLines lines. A block of
// 512 KiB has no more than that if its lines have at least 57 bytes.
const maxLineBitmapBits = 2 * fieldprune.MaxNumberedLines

// lineNumbering is a decoded stream.HeaderAt.
type lineNumbering struct {
	first   uint64   // number of the first line; 0 if no numbers are known
	file    string   // empty if the input has no name
	numbers []uint64 // number of each line; empty if they are consecutive

	bits, text []byte // scratch buffers
}

// parse decodes a header into n. After a malformed header, no numbers are known.
func (n *lineNumbering) parse(header string) {
	if n.first, n.numbers = 0, n.numbers[:0]; header == "" {
		return
	}
	header, n.file, _ = strings.Cut(header, " ")
	digits, encoded, hasBitmap := strings.Cut(header, "+")
	first, err := strconv.ParseUint(digits, 10, 63)
	if err == nil && hasBitmap {
		n.bits, err = base64.RawStdEncoding.AppendDecode(n.bits[:0], []byte(encoded))
		for bit, number := 0, first; bit < 8*len(n.bits); bit++ {
			if n.bits[bit/8]>>(bit%8)&1 == 1 {
				n.numbers = append(n.numbers, number)
			} else {
				number++
			}
		}
	}
	// A header is valid if it has no bitmap, or one that numbers at least one line.
	if err == nil && hasBitmap == (len(n.numbers) > 0) {
		n.first = first
	}
}

// lineNumber returns the input line number of the record's line with the given index, or 0 if it is unknown.
func (n *lineNumbering) lineNumber(index int) uint64 {
	switch {
	case n.first > 0 && len(n.numbers) == 0:
		return n.first + uint64(index)
	case n.first > 0 && index < len(n.numbers):
		return n.numbers[index]
	}
	return 0
}

// encodeHeader returns the header for lines of the same input with the given numbers, which must not decrease. It
// returns "" if the header would be too long, or if a number is unknown.
func (n *lineNumbering) encodeHeader(numbers []uint64) string {
	first, last := numbers[0], numbers[len(numbers)-1]
	if last == 0 { // unknown numbers can occur only at the end
		return ""
	}
	n.text = strconv.AppendUint(n.text[:0], first, 10)
	if !areConsecutive(numbers) {
		numBits := last - first + uint64(len(numbers))
		if numBits > maxLineBitmapBits {
			return ""
		}
		n.bits = append(n.bits[:0], make([]byte, (numBits+7)/8)...)
		for i, number := range numbers {
			bit := number - first + uint64(i)
			n.bits[bit/8] |= 1 << (bit % 8)
		}
		n.text = base64.RawStdEncoding.AppendEncode(append(n.text, '+'), n.bits)
	}
	if n.file != "" {
		n.text = append(append(n.text, ' '), n.file...)
	}
	return string(n.text)
}

func areConsecutive(numbers []uint64) bool {
	for i, number := range numbers {
		if number != numbers[0]+uint64(i) {
			return false
		}
	}
	return true
}
