package read

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"io"
	"maps"
	"slices"

	"weir/internal/base/varint"
	"weir/stream"
)

// This file is pure: it has the stored forms of how far followed files are read.

// fileID tells a file from all others, whatever its name. Inodes are reused, so it also has the birth time, or else the negated device.
type fileID struct {
	inode uint64
	birth int64
}

// bookmark says how far one file is read.
type bookmark struct {
	place
	birth   int64
	start   head  // of the file, by which a copy is known that ends before the place
	retired int64 // when its tail left it, in seconds since 1970; 0: it is being read
}

func (m *bookmark) id() fileID { return fileID{m.inode, m.birth} }

// append writes a mark, with the other fields in place of its name.
func (m *bookmark) append(b []byte) []byte {
	b = m.place.append(b)
	for _, n := range []int64{m.birth, m.start.end, int64(m.start.sum), m.retired} {
		b = binary.AppendUvarint(b, uint64(n))
	}
	return b
}

// parseBookmark also reads a plain mark.
func parseBookmark(entry string) (bookmark, error) {
	m, _, err := cutBookmark(entry)
	return m, err
}

// cutBookmark also returns what follows the bookmark.
func cutBookmark(entry string) (m bookmark, rest []byte, err error) {
	at, err := parseMark(stream.Position(entry))
	f := varint.Reader{Rest: []byte(at.name)}
	at.name = ""
	m = bookmark{place: at, birth: int64(f.Uvarint())}
	m.start = head{int64(min(f.Uvarint(), startBytes)), uint32(f.Uvarint())}
	m.retired = int64(f.Uvarint())
	return m, f.Rest, err
}

// pairs is a list of keys and values, each after its length.
type pairs []byte

func (p *pairs) add(key string, value []byte) {
	*p = varint.AppendBytes(varint.AppendBytes(*p, key), value)
}

// has reports whether a key is among the pairs.
func (p pairs) has(key string) bool {
	for other := range p.all {
		if string(other) == key {
			return true
		}
	}
	return false
}

// all yields the pairs that are whole.
func (p pairs) all(yield func(key, value []byte) bool) {
	for f := (varint.Reader{Rest: p}); len(f.Rest) > 0; {
		key, value := f.Bytes(), f.Bytes()
		if f.Short || !yield(key, value) {
			return
		}
	}
}

// serial names a record. It is the end of each position.
type serial struct {
	run   uint64 // the random name of its generation; 0: not known
	count uint64 // of the generation's records, up to this one
}

const serialBytes = 2 * 8

func (s serial) append(b []byte) []byte {
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, s.run), s.count)
}

// serialOf reads the end of a position that is known to have a serial.
func serialOf(at []byte) serial {
	at = at[len(at)-serialBytes:]
	return serial{binary.LittleEndian.Uint64(at), binary.LittleEndian.Uint64(at[8:])}
}

// A ledger begins with one of these bytes.
const (
	ledgerBehind = 'b' // A position of one file follows. All before it is acked.
	ledgerWithin = 'w' // Likewise, but nothing is acked: the position tells in which file the reading began.
	ledgerGlob   = 'g' // A serial follows, and the deflated entries. A glob's position is such a ledger without entries.
)

// The key of an entry is the followed path, or one of these.
const (
	keyOnly    = ""      // the bookmark of a tap that follows one name
	keyHorizon = "\x00h" // tailSet.horizon, as a uvarint
	keyRetired = "\x00r" // before the fileID of a retired file
	keyGone    = "\x00g" // a goneList, to which a change appends
)

// bookBytesMax limits the inflated entries of a ledger: followedMax paths of 4 KiB, and as many retired files.
const bookBytesMax = 64 << 20

// book has the bookmarks of all files after some record.
type book struct {
	serial
	kind    byte // of its ledger; 0: there was none
	entries map[string]string
	partial bool // The ledger was cut short.
}

// apply moves the book past the next record. An empty value deletes its key.
func (b *book) apply(changes pairs) {
	b.count++
	if b.kind == ledgerWithin {
		b.kind = ledgerBehind
	}
	for key, value := range changes.all {
		switch {
		case len(value) == 0:
			delete(b.entries, string(key))
		case string(key) == keyGone && b.entries[keyGone] != "":
			b.remember(parseGone(value)...)
		default:
			b.entries[string(key)] = string(value)
		}
	}
}

func (b book) gone() goneList { return parseGone([]byte(b.entries[keyGone])) }

// remember notes that files have gone.
func (b book) remember(files ...goneFile) {
	if gone := b.gone().with(goneMax, files...); len(gone) > 0 {
		b.entries[keyGone] = string(gone.append(nil))
	}
}

func (b book) clone() book {
	b.entries = maps.Clone(b.entries)
	return b
}

func (b book) ledger() []byte {
	if b.kind != ledgerGlob {
		only := append([]byte{b.kind}, b.entries[keyOnly]...)
		if gone := b.entries[keyGone]; gone != "" {
			mark, _ := parseBookmark(b.entries[keyOnly]) // It may be a plain mark, whose end could not be found.
			only = append(mark.append(only[:1]), gone...)
		}
		return b.serial.append(only)
	}
	var all pairs
	for _, key := range slices.Sorted(maps.Keys(b.entries)) {
		all.add(key, []byte(b.entries[key]))
	}
	ledger := bytes.NewBuffer(b.serial.append([]byte{ledgerGlob}))
	w, _ := flate.NewWriter(ledger, flate.BestSpeed) // The level is valid, and a buffer takes all.
	_, _ = w.Write(all)
	_ = w.Close()
	return ledger.Bytes()
}

// parseBook returns as much of a ledger as it can read. What it lacks is read again.
func parseBook(ledger []byte) book {
	b := book{entries: make(map[string]string)}
	if len(ledger) < 1+serialBytes {
		return b
	}
	switch kind, rest := ledger[0], ledger[1:]; kind {
	case ledgerGlob:
		all, err := io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(rest[serialBytes:])), bookBytesMax))
		b.apply(all)
		b.kind = kind
		b.serial = serialOf(rest[:serialBytes])
		b.partial = err != nil
	case ledgerBehind, ledgerWithin:
		b.kind = kind
		if at, err := parseMark(rest); err != nil || len(at.name) >= serialBytes { // The marks of 0.3.0 have no serial.
			b.serial = serialOf(rest)
			rest = rest[:len(rest)-serialBytes]
		}
		if _, gone, _ := cutBookmark(string(rest)); len(gone) >= goneBytes {
			b.entries[keyGone] = string(gone)
			rest = rest[:len(rest)-len(gone)]
		}
		b.entries[keyOnly] = string(rest)
	}
	return b
}
