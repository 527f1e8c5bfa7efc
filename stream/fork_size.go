package stream

import (
	"bytes"
	"encoding/binary"

	"weir/internal/base/fieldpath"
)

// forkSize tells a merge how many lines a block had at its fork, and how many of them were not blank. It travels in the trail, as a step
// that looks like a digest, so older nodes pass it on. The zero value is that of a single line, or of a fork on an older node.
type forkSize struct{ lines, filled int }

const (
	// sizeBits is the width of each count, which is enough for the largest record.
	sizeBits = 27
	// sizeStepMark is a bit above both counts. No digest has it, and every note is greater.
	sizeStepMark = noteStepMark >> 1
	// sizeTrailMax is the length of a trail, in bytes, up to which it takes a size. So sizes fit into the room that notes have.
	sizeTrailMax = notesBytesMax - noteStepSize
)

func isSize(step uint64) bool { return step/sizeStepMark == 1 && isDigest(step) }

func forkSizeOf(body []byte) (size forkSize) {
	if bytes.IndexByte(body, '\n') < 0 {
		return size
	}
	for line := range bytes.SplitSeq(body, newline) {
		size.lines++
		if !fieldpath.IsBlank(line) {
			size.filled++
		}
	}
	return size
}

// size appends the size of a block.
func (t trail) size(s forkSize) trail {
	return binary.AppendUvarint(t, sizeStepMark|(uint64(s.lines)<<sizeBits|uint64(s.filled))<<2|stepDigest)
}

// forkSize returns the size among the steps since a fork.
func (s steps) forkSize() forkSize {
	const mask = 1<<sizeBits - 1
	for len(s) > 0 {
		var step uint64
		if step, s = s.next(); isSize(step) {
			return forkSize{lines: int(step >> (2 + sizeBits) & mask), filled: int(step >> 2 & mask)}
		}
	}
	return forkSize{}
}

// ForkLines returns the forkSize of the record's Parts.
func (e *emitter) ForkLines() (lines, filled int) {
	if e.group == nil || len(e.group.real) == 0 {
		return 0, 0
	}
	size := e.group.real[0].steps.forkSize()
	return size.lines, size.filled
}

// Branch returns the number of the fork's edge from which one of the record's Parts has come.
func (e *emitter) Branch(part int) int {
	for s := e.group.real[part].steps; len(s) > 0; {
		var step uint64
		if step, s = s.next(); !isDigest(step) {
			return int(step >> 2)
		}
	}
	return 0
}
