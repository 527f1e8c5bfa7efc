package wire

import (
	"errors"
	"slices"
)

// This file provides compatibility with the first release, 0.1.0. That release also announces protocol Version 1,
// but its format differs:
//
//   - The bit flagExtended in a record's flags marks it as suspected of crashing a node. In later releases, that bit
//     announces a second flags byte.
//   - Records have neither a slot nor a sequence path (Record.Trail).
//   - An ACK frame lacks the flag Ack.Overdrawn, which reports that the receiver's memory budget is exceeded. This file
//     converts only batches.
//
// A link's handshake therefore does not reveal the peer's release, and package node has to query the peer separately. Any
// further change to a frame requires a new protocol version.

// FromFirstRelease makes b decode its records in the format of release 0.1.0.
func (b *Batch) FromFirstRelease() { b.legacyFormat = true }

// ForFirstRelease re-encodes a complete BATCH frame in the format of release 0.1.0. It drops the lineage of each
// record, and fails if a record has a slot or a sequence path.
func ForFirstRelease(frame []byte) ([]byte, error) {
	batch, err := ParseBatch(frame[HeaderBytes:])
	if err != nil {
		return nil, err
	}
	// Keep the frame header and the batch header, which are the first BatchPrefix bytes, and encode the records again after
	// them.
	out := slices.Grow(slices.Clone(frame[:BatchPrefix]), len(frame))
	var c Coder // encodes the records of one batch
	var r Record
	for batch.Left() > 0 { // Left is the number of records that have not been decoded yet.
		if err := batch.Next(&r); err != nil {
			return nil, err
		}
		if r.Keyed || r.Trail != nil { // Only a keyed record has a slot.
			return nil, errors.New("the peer runs a release without keys, merges and orders: upgrade it")
		}
		// Encode the record as not suspect, which avoids the second flags byte, and then set the old format's suspect bit.
		flagsOffset, suspect := len(out), r.Suspect
		r.Suspect = false
		r.Lineage = Lineage{}
		if out = c.Append(out, &r); suspect {
			out[flagsOffset] |= flagExtended
		}
	}
	PutHeader(out, TypeBatch, len(out)-HeaderBytes)
	return out, nil
}
