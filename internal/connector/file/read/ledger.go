package read

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"hash/fnv"
	"io"
	"maps"
	"slices"

	"weir/internal/base/varint"
	"weir/internal/connector/text"
)

// This file is pure: which files a partition has read, and how that is encoded.

// ledger says what earlier generations of a partition have read.
type ledger struct {
	files  map[uint64]entry // by key
	unread int64            // when the oldest file changed that is still to be read; 0 = there is none
	cut    *gap             // nil: no entry is missing
	gone   goneList
}

// gap is what is known of the entries that were cut off a ledger.
type gap struct {
	digest  uint64 // the sum of the hashes of their stamps
	changed int64  // none of their files had changed later
}

// entry says what was read of a file.
type entry struct {
	stamp        // of the file before it was read; id is 0 if it was not read to its end
	size  int64  // bytes of text from its start
	sum   uint32 // CRC-32C of them
	lineage
	ahead text.ConsumedAhead // at size, in a log of events
}

// entry says of the file that so much was read.
func (f found) entry(size int64, sum uint32) entry {
	return entry{stamp: f.stamp, size: size, sum: sum, lineage: f.lineage}
}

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

func hash64(b []byte) uint64 {
	sum := sha256.Sum256(b)
	return binary.LittleEndian.Uint64(sum[:])
}

func (s stamp) hash() uint64 {
	var b [8 + 8 + 4]byte
	binary.LittleEndian.PutUint64(b[:], s.key)
	binary.LittleEndian.PutUint64(b[8:], uint64(s.changed))
	binary.LittleEndian.PutUint32(b[16:], s.id)
	return hash64(b[:])
}

// covers reports whether a file was read to its end, and has not been touched since.
func (l ledger) covers(s stamp) bool { return l.files[s.key].stamp == s }

const (
	ledgerVersion = 1
	nameEnd       = 1 + 8       // bytes of the version and the name, which is a hash of all that follows
	ledgerFixed   = nameEnd + 8 // and of the digest of all stamps
	entryFixed    = 8 + 4*4     // bytes of key, id, sum and lineage
	aheadBytes    = 8 + 2*4     // of a key and its ahead. These follow all entries, where older releases do not look.
)

// nameOf returns the name of an encoded ledger, and whether all of the ledger is there.
func nameOf(b []byte) (name uint64, intact bool) {
	if len(b) < nameEnd {
		return 0, len(b) == 0
	}
	name = binary.LittleEndian.Uint64(b[1:])
	return name, name == hash64(b[nameEnd:])
}

// encode writes the file that has changed last first. So a ledger that is cut short loses the entries that are least likely to change.
func (l ledger) encode() []byte {
	entries := slices.SortedFunc(maps.Values(l.files), func(a, b entry) int {
		return cmp.Or(cmp.Compare(b.changed, a.changed), cmp.Compare(a.key, b.key))
	})
	last, digest := int64(0), uint64(0)
	for _, e := range entries {
		last, digest = max(last, e.changed), digest+e.hash()
	}
	b := binary.LittleEndian.AppendUint64(make([]byte, nameEnd), digest)
	for _, n := range []int64{l.unread, int64(len(entries)), last} {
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
	for _, e := range entries {
		if e.ahead != (text.ConsumedAhead{}) {
			b = appendAhead(binary.LittleEndian.AppendUint64(b, e.key), e.ahead)
		}
	}
	if len(l.gone) > 0 { // No file has the key 0, so these zeros end the aheads.
		b = l.gone.append(append(b, make([]byte, aheadBytes)...))
	}
	b[0] = ledgerVersion
	binary.LittleEndian.PutUint64(b[1:], hash64(b[nameEnd:]))
	return b
}

var errLedger = errors.New("the list of files that were read is damaged, or of a newer weir")

// parseLedger reads what encode wrote, or the start of it.
func parseLedger(b []byte) (ledger, error) {
	l := ledger{files: make(map[uint64]entry)}
	if len(b) == 0 {
		return l, nil
	}
	if b[0] != ledgerVersion || len(b) < ledgerFixed {
		return l, errLedger
	}
	digest := binary.LittleEndian.Uint64(b[nameEnd:])
	r := varint.Reader{Rest: b[ledgerFixed:]}
	l.unread = int64(r.Uvarint())
	count, last := int64(r.Uvarint()), int64(r.Uvarint())
	if r.Short {
		return l, errLedger
	}
	for range count {
		older, size := int64(r.Uvarint()), int64(r.Uvarint())
		if b = r.Rest; len(b) < entryFixed {
			l.cut = &gap{digest, last}
			break
		}
		last -= older
		word := func(i int) uint32 { return binary.LittleEndian.Uint32(b[8+4*i:]) }
		s := stamp{binary.LittleEndian.Uint64(b), last, word(0)}
		l.files[s.key] = entry{s, size, word(1), lineage{word(2), word(3)}, text.ConsumedAhead{}}
		r.Rest, digest = b[entryFixed:], digest-s.hash()
	}
	for b = r.Rest; l.cut == nil && len(b) >= aheadBytes; b = b[aheadBytes:] {
		if binary.LittleEndian.Uint64(b) == 0 {
			l.gone = parseGone(b[aheadBytes:])
			break
		}
		if e, known := l.files[binary.LittleEndian.Uint64(b)]; known {
			e.ahead = parseAhead(b[8:])
			l.files[e.key] = e
		}
	}
	return l, nil
}
