package write

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"

	"weir/stream"
)

// journal is the hidden file beside a sink's file. It says how far the sink's file is whole, and what was seen of each source. It
// belongs to one run of a pipeline. The lock of the sink's file protects it too.
//
// It is a list of entries. An entry is written before the bytes that it describes, and synced with them. So only the last entry may
// describe bytes that are missing. Each entry is
//
//	salt (4), bytes that follow from kind on (4), CRC-32C of where the entry is (8) and of all of it (4),
//	kind (1), end (8), bytes (8), their CRC-32C (4), source (8), what was seen
//
// big endian. The first one of a file has the boot of the machine instead, and then a zero byte and the note, if there is one. The salt
// is the file's own.
//
// An entry is written when the one before it is durable. So an entry that is not whole was torn if it is the last, and is damaged if
// a whole one follows. As soon as the last entry is durable, an entry without a body follows it, until the next one takes its
// place: it says that the last one cannot be torn.
type journal struct {
	disk Disk
	path string
	min  int64  // journalMin
	note []byte // which file of a series it is about, or see file.ownFrom; rewrite stores it

	f       File                   // nil: there is none
	salt    uint32                 // of its entries
	damaged bool                   // an entry was passed over
	settled bool                   // the last walk ended at an entryAfter
	size    int64                  // bytes of entries
	live    map[uint64]*sourceKept // by source
	next    int64                  // bytes at which it is rewritten
	buf     []byte
}

// sourceKept locates the entries of a source that still count: the offsets of the first and the last, and their total size.
type sourceKept struct{ from, to, bytes int64 }

// entry says that the first end bytes of the sink's file are whole; the last bytes of these, whose
// CRC is sum, came with it.
type entry struct {
	kind   entryKind
	end    int64
	bytes  int64
	sum    uint32
	source uint64
	body   []byte
}

// entryOf returns the entry of a Write that adds bytes to a file of that size.
func entryOf(seen stream.Seen, size, bytes int64) entry {
	e := entry{kind: entryPart, end: size + bytes, bytes: bytes, source: seen.Source, body: seen.Bytes}
	if seen.Whole {
		e.kind = entryWhole
	}
	return e
}

type entryKind byte

const (
	entryBegin entryKind = iota // body is the boot
	entryPart                   // body is appended to what was seen
	entryWhole                  // body replaces what was seen
	entryAfter                  // all before it is durable
)

const (
	// entryHead is an entry's bytes before its kind, entryFixed those from there to its body.
	entryHead  = 4 + 4 + 4
	entryFixed = 1 + 8 + 8 + 4 + 8
	// journalMin is the least size at which a journal is rewritten, in bytes: small beside what
	// it is about, and seldom.
	journalMin = 1 << 20
	// journalSources is how many sources a journal keeps when it is rewritten: those last written
	// of. The sink's handler remembers as many.
	journalSources = 4096
)

// castagnoli is CRC-32C, which processors compute.
func castagnoli() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) }

// journalOf is the journal of the file at path.
func journalOf(disk Disk, path string) *journal {
	return &journal{disk: disk, path: journalPath(path), min: journalMin}
}

func journalPath(path string) string {
	dir, name := filepath.Split(path)
	return filepath.Join(dir, "."+name+".seen")
}

// replay reads the journal from its start, up to its last entry, which is returned: nil where there
// is none. Before it, the first known bytes of the sink's file are whole.
func (j *journal) replay() (boot string, last *entry, known int64, err error) {
	if err := j.close(); err != nil {
		return "", nil, 0, err
	}
	j.f, err = j.disk.Open(j.path)
	if err != nil {
		return "", nil, 0, err
	}
	length, err := j.f.Size()
	if err != nil {
		return "", nil, 0, err
	}
	j.size = 0
	j.live = make(map[uint64]*sourceKept)
	j.note = nil
	j.damaged = false
	err = j.walk(length, func(at int64, e *entry) error {
		if e.kind == entryBegin {
			text, note, _ := bytes.Cut(e.body, []byte{0})
			boot = string(text)
			j.note = bytes.Clone(note)
		}
		if last == nil {
			last = new(entry)
		} else {
			j.keep(last)
			known = last.end
		}
		*last, j.size = *e, at
		return nil
	})
	return boot, last, known, err
}

// walk calls f with each whole entry in the first length bytes, until f fails. The entry is valid only during the call. A damaged
// entry is skipped, and sets j.damaged.
func (j *journal) walk(length int64, f func(at int64, e *entry) error) error {
	r := bufio.NewReaderSize(io.NewSectionReader(j.f, 0, length), tailBytes)
	var buf []byte
	for at := int64(0); length-at >= entryHead+entryFixed; {
		head, err := r.Peek(entryHead)
		if err != nil {
			return err
		}
		if at == 0 {
			j.salt = binary.BigEndian.Uint32(head)
		}
		n := int64(binary.BigEndian.Uint32(head[4:]))
		if n >= entryFixed && n <= length-at-entryHead {
			buf = slices.Grow(buf[:0], int(entryHead+n))[:entryHead+n]
			if _, err := io.ReadFull(r, buf); err != nil {
				return err
			}
		}
		if n < entryFixed || n > length-at-entryHead || !j.whole(buf, at) {
			next, err := j.behind(at, length)
			if err != nil || next == length {
				j.damaged = j.damaged || at == 0
				return err
			}
			j.damaged, at = true, next
			r.Reset(io.NewSectionReader(j.f, at, length-at))
			continue
		}
		e := parseEntry(buf[entryHead:])
		j.settled = e.kind == entryAfter
		if !j.settled {
			if err := f(at, &e); err != nil {
				return err
			}
		}
		at += int64(len(buf))
	}
	return nil
}

// behind is where the first whole entry behind a damaged one begins, or length: then that is the rest of a write
// that was never durable.
func (j *journal) behind(at, length int64) (int64, error) {
	b := make([]byte, length-at)
	if _, err := j.f.ReadAt(b, at); err != nil {
		return 0, err
	}
	salt := binary.BigEndian.AppendUint32(nil, j.salt)
	for i := 1; ; i++ {
		n := bytes.Index(b[i:], salt)
		if n < 0 {
			return length, nil
		}
		if i += n; j.whole(b[i:], at+int64(i)) {
			return at + int64(i), nil
		}
	}
}

// whole reports whether b begins with an entry of this journal, which is at that place of it.
func (j *journal) whole(b []byte, at int64) bool {
	if len(b) < entryHead+entryFixed || binary.BigEndian.Uint32(b) != j.salt {
		return false
	}
	n := int64(binary.BigEndian.Uint32(b[4:]))
	return n >= entryFixed && n <= int64(len(b)-entryHead) && entrySum(b[:entryHead+n], at) == binary.BigEndian.Uint32(b[8:]) &&
		(at == 0) == (entryKind(b[entryHead]) == entryBegin)
}

// entrySum is the CRC that belongs into the entry b at a place of the journal.
func entrySum(b []byte, at int64) uint32 {
	sum := crc32.Checksum(binary.BigEndian.AppendUint64(make([]byte, 0, 8), uint64(at)), castagnoli())
	return crc32.Update(crc32.Update(sum, castagnoli(), b[:8]), castagnoli(), b[entryHead:])
}

func parseEntry(b []byte) entry {
	return entry{
		kind: entryKind(b[0]), end: int64(binary.BigEndian.Uint64(b[1:])), bytes: int64(binary.BigEndian.Uint64(b[9:])),
		sum: binary.BigEndian.Uint32(b[17:]), source: binary.BigEndian.Uint64(b[21:]), body: b[entryFixed:],
	}
}

// code encodes an entry for the end of the journal.
func (j *journal) code(e *entry) []byte {
	b := append(j.buf[:0], make([]byte, entryHead)...)
	b = append(b, byte(e.kind))
	b = binary.BigEndian.AppendUint64(b, uint64(e.end))
	b = binary.BigEndian.AppendUint64(b, uint64(e.bytes))
	b = binary.BigEndian.AppendUint32(b, e.sum)
	b = binary.BigEndian.AppendUint64(b, e.source)
	b = append(b, e.body...)
	binary.BigEndian.PutUint32(b, j.salt)
	binary.BigEndian.PutUint32(b[4:], uint32(len(b)-entryHead))
	binary.BigEndian.PutUint32(b[8:], entrySum(b, j.size))
	return b
}

// keep accepts the entry that was put last, and moves the end of the journal past it.
func (j *journal) keep(e *entry) {
	at := j.size
	j.size += entryHead + entryFixed + int64(len(e.body))
	if e.kind == entryBegin {
		return
	}
	k := j.live[e.source]
	if k == nil {
		k = &sourceKept{from: at}
		j.live[e.source] = k
	}
	if e.kind == entryWhole {
		k.from, k.bytes = at, 0
	}
	k.to = at
	k.bytes += j.size - at
}

// put writes an entry behind the others. Sync makes it durable; keep or drop says what becomes of it.
func (j *journal) put(e *entry) (err error) {
	j.buf = j.code(e)
	_, err = j.f.WriteAt(j.buf, j.size)
	if cap(j.buf) > MaxRetainedBufferBytes {
		j.buf = nil
	}
	return err
}

// synced appends the mark which says that all entries are durable.
func (j *journal) synced() error { return j.put(&entry{kind: entryAfter}) }

// drop removes the entry that was put last.
func (j *journal) drop() error { return j.f.Truncate(j.size) }

// large reports whether most of the journal is of no use any more.
func (j *journal) large() bool {
	if j.size < max(j.min, j.next) {
		return false
	}
	live := int64(0)
	for _, k := range j.live {
		live += k.bytes
	}
	j.next = j.size + j.size/4 // The next count is due at this size.
	return j.size > 2*live || len(j.live) > 2*journalSources
}

// rewrite replaces the journal by a durable copy of its live entries, which says that the sink's file is whole up to the offset at.
// If it fails, the old journal stays as it was.
func (j *journal) rewrite(boot string, at int64) error {
	path := j.path + ".new"
	f, err := j.disk.Open(path)
	if err != nil {
		return err
	}
	fresh := &journal{disk: j.disk, path: j.path, min: j.min, note: j.note, f: f, salt: rand.Uint32(), live: make(map[uint64]*sourceKept)}
	if err := j.copy(fresh, boot, at); err != nil {
		return errors.Join(err, f.Close(), j.disk.Remove(path))
	}
	if err := j.disk.Rename(path, j.path); err != nil {
		return errors.Join(err, f.Close())
	}
	_ = j.close() // The new journal has replaced it.
	*j = *fresh
	if err := j.disk.SyncDir(filepath.Dir(j.path)); err != nil {
		// A power cut may bring the old one back: nothing may be acked any more.
		return fmt.Errorf("keep the name of %s: %v", j.path, err)
	}
	return nil
}

// copy writes what is of use to a new journal and makes it durable.
func (j *journal) copy(fresh *journal, boot string, end int64) error {
	if err := fresh.f.Truncate(0); err != nil { // A crash may have left a partial copy.
		return err
	}
	begin := entry{kind: entryBegin, end: end, body: []byte(boot)}
	if len(j.note) > 0 {
		begin.body = append(append(begin.body, 0), j.note...)
	}
	if err := fresh.put(&begin); err != nil {
		return err
	}
	fresh.keep(&begin)
	if len(j.live) > 0 {
		j.forget()
		err := j.walk(j.size, func(at int64, e *entry) error {
			if k := j.live[e.source]; e.kind == entryBegin || k == nil || at < k.from {
				return nil
			}
			e.end = end
			e.bytes = 0
			e.sum = 0
			if err := fresh.put(e); err != nil {
				return err
			}
			fresh.keep(e)
			return nil
		})
		if err != nil {
			return err
		}
	}
	if err := fresh.synced(); err != nil { // The mark may precede the sync, since the rename follows both.
		return err
	}
	return fresh.f.Sync()
}

// forget drops the least recently written sources, if there are too many.
func (j *journal) forget() {
	if len(j.live) <= journalSources {
		return
	}
	sources := slices.SortedFunc(maps.Keys(j.live), func(a, b uint64) int { return cmp.Compare(j.live[a].to, j.live[b].to) })
	for _, source := range sources[:len(sources)-journalSources] {
		delete(j.live, source)
	}
}

// seen is what the journal keeps of a source.
func (j *journal) seen(source uint64) (seen []byte, err error) {
	k := j.live[source]
	if k == nil {
		return nil, nil
	}
	err = j.walk(j.size, func(at int64, e *entry) error {
		if e.kind != entryBegin && e.source == source && at >= k.from {
			seen = append(seen, e.body...)
		}
		return nil
	})
	return seen, err
}

func (j *journal) close() error {
	f := j.f
	j.f = nil
	if f == nil {
		return nil
	}
	return f.Close()
}
