package operator

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"sync"

	"weir/internal/state/store"
	"weir/stream"
	"weir/stream/wire"
)

// failures keeps the failed lines of each record until that is acked. A node may die between a commit and its dead letters, and the
// operator does not get the record again.
type failures struct {
	store store.Store

	mu    sync.Mutex
	spans map[generation]span // They spare the records without failures a read.
}

type generation struct{ source, gen uint64 }

// span is the first and the last seq that may have failed lines.
type span struct{ first, last uint64 }

func openFailures(st store.Store) (*failures, error) {
	f := &failures{store: st, spans: make(map[generation]span)}
	var damaged error
	err := st.Scan([]byte{keyFailed}, []byte{keyFailed + 1}, func(k, _ []byte) bool {
		var id stream.ID
		if _, err := binary.Decode(k[1:], binary.BigEndian, &id); err != nil {
			damaged = ErrDamaged
		}
		f.include(id)
		return true
	})
	return f, cmp.Or(err, damaged)
}

func (f *failures) include(id stream.ID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	g := generation{id.Source, id.Gen}
	s, known := f.spans[g]
	if !known {
		s.first = id.Seq
	}
	f.spans[g] = span{min(s.first, id.Seq), max(s.last, id.Seq)}
}

// add stores a line of a record. The lines come back in the order of their ordinals.
func (f *failures) add(b *store.Batch, id stream.ID, ordinal uint64, l stream.FailedLine) {
	f.include(id)
	value := appendText(binary.AppendUvarint(nil, uint64(l.Index)), l.Err.Error())
	value = appendOut(value, stream.Out{Body: l.Body, Header: l.Header})
	b.Set(key(keyFailed, id.Source, id.Gen, id.Seq, id.Path, id.Sum, ordinal), value)
}

// of returns the failed lines of a record. It may have had another body then, since only its first result has an effect.
func (f *failures) of(id stream.ID) (lines stream.FailedLines, err error) {
	f.mu.Lock()
	s, known := f.spans[generation{id.Source, id.Gen}]
	f.mu.Unlock()
	if !known || id.Seq < s.first || id.Seq > s.last {
		return nil, nil
	}
	var d decoder
	prefix := key(keyFailed, id.Source, id.Gen, id.Seq, id.Path)
	err = f.store.Scan(prefix, store.PrefixEnd(prefix), func(_, value []byte) bool {
		d.rest = bytes.Clone(value)
		index := int(d.number())
		reason := errors.New(string(d.text()))
		out := d.out()
		lines = append(lines, stream.FailedLine{Index: index, Body: out.Body, Header: out.Header, Err: reason})
		return d.err == nil
	})
	return lines, cmp.Or(err, d.err)
}

// forget deletes the lines of the records below low-water marks.
func (f *failures) forget(b *store.Batch, marks []wire.LowWater) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, m := range marks {
		g := generation{m.Source, m.Gen}
		s, known := f.spans[g]
		if !known || m.Next <= s.first {
			continue
		}
		b.DeleteRange(key(keyFailed, m.Source, m.Gen, s.first), key(keyFailed, m.Source, m.Gen, m.Next))
		if m.Next > s.last {
			delete(f.spans, g)
		} else {
			f.spans[g] = span{m.Next, s.last}
		}
	}
}
