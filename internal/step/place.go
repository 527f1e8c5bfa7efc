package step

import (
	"encoding/base64"
	"strconv"
	"strings"

	"weir/internal/fieldprune"
)

// This file is pure. It reads and writes stream.HeaderAt, whose forms are
//
//	1234 in.jsonl        the lines of the record are 1234, 1235 and so on
//	1234+BITS in.jsonl   a step has dropped or added lines
//
// BITS is base64. From the lowest bit of each byte on, a 1 is a line of the record, and a 0 moves on to the next line of the input.

// placeBitsMax is how many bits a header may have: 3 KiB in base64, of the 4 KiB that all headers have. That is enough for any choice of
// the lines of a block of 512 KiB, if they have 57 bytes or more.
const placeBitsMax = 2 * fieldprune.MaxNumberedLines

// place is where the lines of a record are in the input.
type place struct {
	first   uint64   // the number of the first line; 0: no number is known
	file    string   // "": the input has no name
	numbers []uint64 // of all lines; empty: they follow each other

	bits, text []byte // used again
}

// parse reads a header. One that is malformed says nothing.
func (p *place) parse(header string) {
	if p.first, p.numbers = 0, p.numbers[:0]; header == "" {
		return
	}
	header, p.file, _ = strings.Cut(header, " ")
	digits, coded, gaps := strings.Cut(header, "+")
	first, err := strconv.ParseUint(digits, 10, 63)
	if err == nil && gaps {
		p.bits, err = base64.RawStdEncoding.AppendDecode(p.bits[:0], []byte(coded))
		for at, number := 0, first; at < 8*len(p.bits); at++ {
			if p.bits[at/8]>>(at%8)&1 == 1 {
				p.numbers = append(p.numbers, number)
			} else {
				number++
			}
		}
	}
	if err == nil && gaps == (len(p.numbers) > 0) {
		p.first = first
	}
}

// number returns the number in the input of the line with an index in the record; 0: it is not known.
func (p *place) number(index int) uint64 {
	switch {
	case p.first > 0 && len(p.numbers) == 0:
		return p.first + uint64(index)
	case p.first > 0 && index < len(p.numbers):
		return p.numbers[index]
	}
	return 0
}

// header returns the header for lines with these numbers, which do not fall, of the same input; "": it would be too long, or a number is
// not known.
func (p *place) header(numbers []uint64) string {
	first, last := numbers[0], numbers[len(numbers)-1]
	if last == 0 { // only the last numbers can be unknown
		return ""
	}
	p.text = strconv.AppendUint(p.text[:0], first, 10)
	if !consecutive(numbers) {
		size := last - first + uint64(len(numbers))
		if size > placeBitsMax {
			return ""
		}
		p.bits = append(p.bits[:0], make([]byte, (size+7)/8)...)
		for i, number := range numbers {
			at := number - first + uint64(i)
			p.bits[at/8] |= 1 << (at % 8)
		}
		p.text = base64.RawStdEncoding.AppendEncode(append(p.text, '+'), p.bits)
	}
	if p.file != "" {
		p.text = append(append(p.text, ' '), p.file...)
	}
	return string(p.text)
}

func consecutive(numbers []uint64) bool {
	for i, number := range numbers {
		if number != numbers[0]+uint64(i) {
			return false
		}
	}
	return true
}
