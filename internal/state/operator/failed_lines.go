package operator

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"sync"

	"weir/internal/base/varint"
	"weir/internal/state/store"
	"weir/stream"
	"weir/stream/wire"
)

// failedLineStore persists the lines on which an operator has failed, until their record is acked.
//
// An operator commits the IDs of a batch of records atomically with its state. The failed lines become dead letters
// only after that commit, and the node may crash in between. The record is then redelivered, but is skipped as a
// duplicate, so its lines do not fail a second time. They are therefore stored in the commit, and looked up when the
// duplicate arrives.
type failedLineStore struct {
	store store.Store

	mu           sync.Mutex
	failedRanges map[sourceGeneration]seqRange // lets records without failures skip the store lookup
}

// sourceGeneration identifies one generation of a source, which is the reader of one partition. Within a generation,
// records have consecutive sequence numbers.
type sourceGeneration struct{ source, gen uint64 }

// seqRange is the inclusive range of sequence numbers that may have failed lines.
type seqRange struct{ first, last uint64 }

// openFailedLineStore scans the stored lines to rebuild the in-memory ranges.
func openFailedLineStore(st store.Store) (*failedLineStore, error) {
	f := &failedLineStore{store: st, failedRanges: make(map[sourceGeneration]seqRange)}
	var damaged error
	err := st.Scan([]byte{keyFailedLine}, []byte{keyFailedLine + 1}, func(k, _ []byte) bool {
		var id stream.ID
		if _, err := binary.Decode(k[1:], binary.BigEndian, &id); err != nil {
			damaged = ErrDamaged
		}
		f.extendRange(id)
		return true
	})
	return f, cmp.Or(err, damaged)
}

// extendRange extends the range of id's generation to include id.
func (f *failedLineStore) extendRange(id stream.ID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	g := sourceGeneration{id.Source, id.Gen}
	s, known := f.failedRanges[g]
	if !known {
		s.first = id.Seq
	}
	f.failedRanges[g] = seqRange{min(s.first, id.Seq), max(s.last, id.Seq)}
}

// add adds a failed line of a record to the batch. failureNumber counts the failed lines in the order in which they
// occurred. It is the last part of the key, so lookup returns a record's lines in that order.
func (f *failedLineStore) add(b *store.Batch, id stream.ID, failureNumber uint64, line stream.FailedLine) {
	f.extendRange(id)
	value := varint.AppendBytes(binary.AppendUvarint(nil, uint64(line.Index)), line.Err.Error())
	// The line's body and headers are stored in the same encoding as an output record.
	value = appendRecord(value, stream.Out{Body: line.Body, Header: line.Header})
	// Path distinguishes the outputs of one source record, and Sum is a checksum of the body.
	b.Set(makeKey(keyFailedLine, id.Source, id.Gen, id.Seq, id.Path, id.Sum, failureNumber), value)
}

// lookup returns the failed lines of a record. It ignores id.Sum, because a redelivered record may have a different
// body, and only the first delivery has taken effect.
func (f *failedLineStore) lookup(id stream.ID) (lines stream.FailedLines, err error) {
	f.mu.Lock()
	s, known := f.failedRanges[sourceGeneration{id.Source, id.Gen}]
	f.mu.Unlock()
	if !known || id.Seq < s.first || id.Seq > s.last {
		return nil, nil
	}
	var d valueDecoder
	prefix := makeKey(keyFailedLine, id.Source, id.Gen, id.Seq, id.Path)
	err = f.store.Scan(prefix, store.PrefixEnd(prefix), func(_, value []byte) bool {
		d.Rest = bytes.Clone(value)
		index := int(d.Uvarint())
		reason := errors.New(string(d.readBytes()))
		out := d.readRecord()
		lines = append(lines, stream.FailedLine{Index: index, Body: out.Body, Header: out.Header, Err: reason})
		return d.err() == nil
	})
	decodeErr := d.err()
	return lines, cmp.Or(err, decodeErr)
}

// deleteAcked adds to the batch the deletion of all lines whose records are below the low-water marks, and so are
// acked.
func (f *failedLineStore) deleteAcked(b *store.Batch, marks []wire.LowWater) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, mark := range marks {
		g := sourceGeneration{mark.Source, mark.Gen}
		s, known := f.failedRanges[g]
		if !known || mark.Next <= s.first { // mark.Next is the first sequence number that may be unacked.
			continue
		}
		b.DeleteRange(makeKey(keyFailedLine, mark.Source, mark.Gen, s.first), makeKey(keyFailedLine, mark.Source, mark.Gen, mark.Next))
		if mark.Next > s.last {
			delete(f.failedRanges, g)
		} else {
			f.failedRanges[g] = seqRange{mark.Next, s.last}
		}
	}
}
