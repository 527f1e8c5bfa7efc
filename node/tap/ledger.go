package tap

import (
	"cmp"
	"encoding/binary"
	"errors"
	"hash/fnv"
	"io"
	"maps"
	"slices"
)

// This file is pure: which files a partition has read, and how that is encoded.

// ledger says what earlier generations of a partition have read.
type ledger struct {
	files map[uint64]entry // by key
	floor int64            // a file without an entry was read if it has not changed since then; ns since 1970

	// unread is when the oldest file changed that is still to be read; 0 = there is none. The floor stays below it.
	unread int64
}

// entry says what was read of a file.
type entry struct {
	stamp        // of the file before it was read; id is 0 if it was not read to its end
	size  int64  // bytes of text from its start
	sum   uint32 // CRC-32C of them
	lineage
}

// entry says of the file that so much was read.
func (f found) entry(size int64, sum uint32) entry { return entry{f.stamp, size, sum, f.lineage} }

// stamp tells without reading a file that it is the same as before.
type stamp struct {
	key     uint64 // a hash of the path
	changed int64  // see stat
	id      uint32 // a hash of inode, size and the time of the last write, which all stay when the file is renamed
}

func keyOf(path string) uint64 {
	h := fnv.New64a()
	_, _ = io.WriteString(h, path) // it takes all
	return h.Sum64()
}

// covers reports whether a file was read to its end, and has not been touched since.
func (l ledger) covers(s stamp) bool {
	if e, known := l.files[s.key]; known {
		return e.stamp == s
	}
	return s.changed > 0 && s.changed <= l.floor
}

const (
	ledgerVersion = 1
	entryFixed    = 8 + 4*4 // bytes of key, id, sum and lineage
)

// encode writes the file that has changed last first. So a ledger that is cut short loses the oldest entries, and its floor rises instead.
func (l ledger) encode() []byte {
	entries := slices.SortedFunc(maps.Values(l.files), func(a, b entry) int {
		return cmp.Or(cmp.Compare(b.changed, a.changed), cmp.Compare(a.key, b.key))
	})
	last := l.floor
	if len(entries) > 0 {
		last = entries[0].changed
	}
	b := []byte{ledgerVersion}
	for _, n := range []int64{l.floor, l.unread, int64(len(entries)), last} {
		b = binary.AppendUvarint(b, uint64(n))
	}
	for _, e := range entries {
		b = binary.AppendUvarint(b, uint64(last-e.changed))
		b = binary.AppendUvarint(b, uint64(e.size))
		b = binary.LittleEndian.AppendUint64(b, e.key)
		for _, n := range []uint32{e.id, e.sum, e.inode, e.log} {
			b = binary.LittleEndian.AppendUint32(b, n)
		}
		last = e.changed
	}
	return b
}

var errLedger = errors.New("the list of files that were read is damaged, or of a newer weir")

// parseLedger reads what encode wrote, or the start of it.
func parseLedger(b []byte) (ledger, error) {
	l := ledger{files: make(map[uint64]entry)}
	if len(b) == 0 {
		return l, nil
	}
	whole := b[0] == ledgerVersion
	b = b[1:]
	number := func() int64 {
		v, n := binary.Uvarint(b)
		b, whole = b[max(n, 0):], whole && n > 0
		return int64(v)
	}
	l.floor, l.unread = number(), number()
	count, last := number(), number()
	if !whole {
		return l, errLedger
	}
	for range count {
		older, size := number(), number()
		if !whole || len(b) < entryFixed {
			if l.unread > 0 {
				last = min(last, l.unread-1)
			}
			l.floor = max(l.floor, last)
			break
		}
		last -= older
		word := func(i int) uint32 { return binary.LittleEndian.Uint32(b[8+4*i:]) }
		s := stamp{binary.LittleEndian.Uint64(b), last, word(0)}
		l.files[s.key] = entry{s, size, word(1), lineage{word(2), word(3)}}
		b = b[entryFixed:]
	}
	return l, nil
}
