package wire

import (
	"errors"
	"slices"
)

// The first release, 0.1.0, also speaks Version 1. There flagMore says that the record is a suspect, and no second byte follows.
// Its records have neither slot nor trail, and its ACK cannot say Overdrawn. A link does not tell which release its peer runs, so the
// node finds that out. Any further change of a frame needs a new protocol version.

// FromFirstRelease makes b read its records as the first release writes them.
func (b *Batch) FromFirstRelease() { b.firstRelease = true }

// ForFirstRelease returns a whole BATCH frame as the first release reads it.
func ForFirstRelease(frame []byte) ([]byte, error) {
	batch, err := ParseBatch(frame[HeaderBytes:])
	if err != nil {
		return nil, err
	}
	out := slices.Grow(slices.Clone(frame[:BatchPrefix]), len(frame))
	var c Coder
	var r Record
	for batch.Left() > 0 {
		if err := batch.Next(&r); err != nil {
			return nil, err
		}
		if r.Keyed || r.Trail != nil {
			return nil, errors.New("the peer runs a release without keys, merges and orders: upgrade it")
		}
		at, suspect := len(out), r.Suspect
		r.Suspect = false
		r.Lineage = Lineage{}
		if out = c.Append(out, &r); suspect {
			out[at] |= flagMore
		}
	}
	PutHeader(out, TypeBatch, len(out)-HeaderBytes)
	return out, nil
}
