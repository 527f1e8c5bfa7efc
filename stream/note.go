package stream

import (
	"context"
	"encoding/binary"
)

// Noter is implemented by the Emitters of a Batch. A role between a fork and its merge may give an output a note: some bytes that
// the merge gets with each part that comes of the output. No other role sees a note, and it ends at that merge.
type Noter interface {
	// NoteRoom is how many bytes the note of an output may have. It reports false where no merge ahead waits for the outputs.
	NoteRoom() (bytes int, awaited bool)
	// EmitNoted is Emit with a note. A note that has no room is dropped.
	EmitNoted(ctx context.Context, o Out, note []byte) error
	// Notes returns the notes of one of the record's Parts, oldest first, each with up to six zero bytes appended. direct reports
	// that the fork sent right to the role of the first note or, where there is none, right to the merge.
	Notes(part int) (notes [][]byte, direct bool)
}

// A note is in the trail, behind the step of its output, as steps that look like digests. So nodes that know nothing of notes
// pass them on, and records with different notes count as those of different attempts.
const (
	noteStepBytes = 7                          // of a note in one step
	noteStepMark  = 1 << (8*noteStepBytes + 2) // the bit above these, which no digest has
	noteStepSize  = 9                          // bytes of such a step as a varint
	// notesBytesMax is how many bytes of a trail its notes may take, of 2 KiB. The rest is more than 64 roles with 14 bytes each and
	// 31 forks with 13 need.
	notesBytesMax = 80 * noteStepSize
)

func isNote(step uint64) bool { return step >= noteStepMark && isDigest(step) }

// note appends a note.
func (t trail) note(note []byte) trail {
	for len(note) > 0 {
		var b [8]byte
		note = note[copy(b[8-noteStepBytes:], note):]
		t = binary.AppendUvarint(t, noteStepMark|binary.BigEndian.Uint64(b[:])<<2|stepDigest)
	}
	return t
}

// noteRoom is how many bytes the next note may have; false: the trail has no fork.
func (t trail) noteRoom() (bytes int, forked bool) {
	used := 0
	for rest := t.steps(); len(rest) > 0; {
		if rest[0] == stepFork && len(rest) > 8 {
			rest, forked = rest[9:], true
			continue
		}
		var step uint64
		if step, rest = rest.next(); isNote(step) || isSize(step) {
			used += noteStepSize
		}
	}
	return max(notesBytesMax-used, 0) / noteStepSize * noteStepBytes, forked
}

// notes returns the notes since the last fork, as Noter.Notes does.
func (t trail) notes() (notes [][]byte, direct bool) {
	_, _, rest, _ := t.cut()
	hops, within := 0, false // hops counts the steps before the first note: one for the copy, and one for each role
	for len(rest) > 0 {
		var step uint64
		switch step, rest = rest.next(); {
		case isNote(step):
			if !within {
				notes = append(notes, nil)
			}
			var b [8]byte
			binary.BigEndian.PutUint64(b[:], step>>2)
			notes[len(notes)-1] = append(notes[len(notes)-1], b[8-noteStepBytes:]...)
		case !isDigest(step) && notes == nil:
			hops++
		}
		within = isNote(step)
	}
	return notes, hops == 1+min(len(notes), 1)
}

func (e *emitter) NoteRoom() (int, bool) { return e.trail.noteRoom() }

func (e *emitter) EmitNoted(ctx context.Context, o Out, note []byte) error {
	if room, awaited := e.NoteRoom(); !awaited || len(note) > room {
		return e.Emit(ctx, o)
	}
	e.b.mu.Lock()
	defer e.b.mu.Unlock()
	if err := e.ready(&o); err != nil {
		return e.keepUnrouted(&o, err)
	}
	if err := e.keep(&o); err != nil {
		return err
	}
	if e.notes == nil {
		e.notes = make(map[int]trail)
	}
	e.notes[e.ordinal] = trail(nil).note(note)
	return nil
}

func (e *emitter) Notes(part int) ([][]byte, bool) {
	if e.group == nil || part >= len(e.group.real) {
		return nil, false
	}
	return trail(e.group.real[part].rec.Trail).notes()
}
