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

	"weir/internal/connector/file/diskio"
	"weir/stream"
)

// journal is the hidden file next to a sink's output file that makes writes exactly-once. It records how many bytes of
// the output are valid, and holds the dedup set of each source (stream.Seen), by which redelivered records are
// recognized. A journal belongs to one run of a pipeline, and is protected by the lock on the output file.
//
// The journal is an append-only sequence of entries. Each entry is written before the output bytes that it describes,
// and is synced together with them, so only the last entry can describe missing bytes. An entry becomes part of the
// journal only when the sink accepts it, once it knows that those bytes are in the output. All integers are big-endian:
//
//	salt       4  a random number that starts every entry of this file, so that entries can be found after a corrupt one
//	length     4  the number of bytes from kind to the end of the entry
//	checksum   4  CRC-32C of the entry's offset in the journal (8 bytes) and of all its other fields
//	kind       1
//	endOffset  8  the size of the output after the write
//	dataLen    8  the number of output bytes that the write added
//	dataCRC    4  CRC-32C of those bytes
//	source     8
//	body          the update to the source's dedup set: a delta, or a snapshot of the entire set
//
// A snapshot makes the source's earlier entries obsolete. The other entries are live, and a compaction keeps only those.
//
// The body of the first entry instead holds the boot ID, which the operating system changes at each reboot. If
// journal.metadata is not empty, a zero byte and that metadata follow.
//
// An entry is written only after the previous one is durable. An invalid entry is therefore a torn write if it is the
// last one, and corruption if a valid entry follows it. To detect corruption of the last entry too, a sync marker is
// appended as soon as that entry is durable. The marker is an entry without a body, and the next entry overwrites it.
//
// The marker also shows that the entry's output bytes were durable. A sink that is closed replaces it with a close marker,
// which adds that no further write has begun. That is a sync marker with closeMarkerSource, so earlier releases can read it.
type journal struct {
	disk diskio.Disk
	path string
	// minCompactBytes is the size below which the journal is never compacted. Only tests change it.
	minCompactBytes int64
	// metadata is opaque to the journal, and is persisted by rewrite. A rotating sink stores the name and number of its
	// current file here. A single-file sink stores the offset at which its own output starts, after any existing text.
	metadata []byte

	f                       diskio.File           // nil if no journal file is open
	salt                    uint32                // the salt of this file's entries
	damaged                 bool                  // a corrupt entry was found and skipped
	endsWithSyncMarker      bool                  // the last valid entry that forEachEntry read was a sync marker
	endsWithCloseMarker     bool                  // the last valid entry that forEachEntry read was a close marker
	hasWrittenMarker        bool                  // the last write to f was a sync marker, so no Write has failed since
	size                    int64                 // total bytes of the accepted entries, and so the offset of the next one
	liveBySource            map[uint64]*liveRange // where the entries that make up each source's dedup set are
	nextCompactionCheckSize int64                 // the size at which needsCompaction next counts the live bytes
	buf                     []byte                // scratch buffer for encoding
}

// liveRange locates the live entries of one source, which are its latest entrySnapshot and the entries after it. It
// holds the journal offsets of the first and the last of them, and their total size.
type liveRange struct{ firstOffset, lastOffset, bytes int64 }

// journalEntry states that the first endOffset bytes of the output are valid. The last dataLen of those bytes were
// written together with the entry, and have the checksum dataCRC.
type journalEntry struct {
	kind      entryKind
	endOffset int64
	dataLen   int64
	dataCRC   uint32
	source    uint64
	body      []byte
}

// newWriteEntry returns the entry for a Write that appends dataLen bytes to an output of fileSize bytes.
func newWriteEntry(seen stream.Seen, fileSize, dataLen int64) journalEntry {
	e := journalEntry{kind: entryDelta, endOffset: fileSize + dataLen, dataLen: dataLen, source: seen.Source, body: seen.Bytes}
	if seen.Whole { // The update is a complete snapshot, and not a delta.
		e.kind = entrySnapshot
	}
	return e
}

type entryKind byte

const (
	entryFirst      entryKind = iota // the first entry; body holds the boot ID and the metadata
	entryDelta                       // body is appended to the source's dedup set
	entrySnapshot                    // body replaces the source's dedup set
	entrySyncMarker                  // all earlier entries are durable
)

const (
	// entryHeaderBytes is the size of the fields before kind, and entryFixedBytes that of the fields from kind to
	// source.
	entryHeaderBytes = 4 + 4 + 4
	entryFixedBytes  = 1 + 8 + 8 + 4 + 8
	// closeMarkerSource is the source field of a close marker. Other sync markers have 0.
	closeMarkerSource = 1
	// minJournalCompactBytes is the smallest journal that is compacted. It is small compared with the output, yet large
	// enough that compactions are rare.
	minJournalCompactBytes = 1 << 20
	// maxDedupSources is how many sources keep their dedup sets in a compaction. The most recently written ones are kept.
	// sinkhandler.Handler, which drops the duplicates, tracks the same number in memory.
	maxDedupSources = 4096
)

// castagnoli returns the table for CRC-32C, which CPUs compute in hardware.
func castagnoli() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) }

// newJournal returns the journal of the output file at path. It does not open the journal file.
func newJournal(disk diskio.Disk, path string) *journal {
	return &journal{disk: disk, path: journalPath(path), minCompactBytes: minJournalCompactBytes}
}

func journalPath(path string) string {
	dir, name := filepath.Split(path)
	return filepath.Join(dir, "."+name+".seen")
}

// replay opens the journal and rebuilds its in-memory state. It accepts all entries but the last one, which it returns
// so that the caller can verify it against the output first. lastEntry is nil if the journal has no entries. validSize
// is the size of the output that the earlier entries confirm. bootID is the boot ID in the first entry. If it differs
// from the current one, the machine has rebooted, and a power failure may have lost writes that were not synced.
func (j *journal) replay() (bootID string, lastEntry *journalEntry, validSize int64, err error) {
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
	j.liveBySource = make(map[uint64]*liveRange)
	j.metadata = nil
	j.damaged = false
	err = j.forEachEntry(length, func(offset int64, e *journalEntry) error {
		if e.kind == entryFirst {
			id, metadata, _ := bytes.Cut(e.body, []byte{0})
			bootID = string(id)
			j.metadata = bytes.Clone(metadata)
		}
		if lastEntry == nil {
			lastEntry = new(journalEntry)
		} else {
			j.acceptEntry(lastEntry)
			validSize = lastEntry.endOffset
		}
		*lastEntry, j.size = *e, offset
		return nil
	})
	return bootID, lastEntry, validSize, err
}

// forEachEntry calls visit with each valid entry in the first length bytes of the journal, except for sync markers, and
// stops at the first error. The entry is valid only during the call. A corrupt entry is skipped, and sets j.damaged.
func (j *journal) forEachEntry(length int64, visit func(offset int64, e *journalEntry) error) error {
	r := bufio.NewReaderSize(io.NewSectionReader(j.f, 0, length), readBufferBytes)
	var buf []byte
	for offset := int64(0); length-offset >= entryHeaderBytes+entryFixedBytes; {
		header, err := r.Peek(entryHeaderBytes)
		if err != nil {
			return err
		}
		if offset == 0 {
			j.salt = binary.BigEndian.Uint32(header)
		}
		n := int64(binary.BigEndian.Uint32(header[4:]))
		if n >= entryFixedBytes && n <= length-offset-entryHeaderBytes {
			buf = slices.Grow(buf[:0], int(entryHeaderBytes+n))[:entryHeaderBytes+n]
			if _, err := io.ReadFull(r, buf); err != nil {
				return err
			}
		}
		if n < entryFixedBytes || n > length-offset-entryHeaderBytes || !j.isValidEntry(buf, offset) {
			next, err := j.findNextValidEntry(offset, length)
			if err != nil || next == length {
				j.damaged = j.damaged || offset == 0
				return err
			}
			j.damaged, offset = true, next
			r.Reset(io.NewSectionReader(j.f, offset, length-offset))
			continue
		}
		e := decodeEntry(buf[entryHeaderBytes:])
		j.endsWithSyncMarker = e.kind == entrySyncMarker
		j.endsWithCloseMarker = j.endsWithSyncMarker && e.source == closeMarkerSource
		if !j.endsWithSyncMarker {
			if err := visit(offset, &e); err != nil {
				return err
			}
		}
		offset += int64(len(buf))
	}
	return nil
}

// findNextValidEntry searches for the salt to find the first valid entry after the invalid one at offset. It returns
// length if there is none. The invalid entry is then the remainder of a write that never became durable.
func (j *journal) findNextValidEntry(offset, length int64) (int64, error) {
	b := make([]byte, length-offset)
	if _, err := j.f.ReadAt(b, offset); err != nil {
		return 0, err
	}
	salt := binary.BigEndian.AppendUint32(nil, j.salt)
	for i := 1; ; i++ {
		n := bytes.Index(b[i:], salt)
		if n < 0 {
			return length, nil
		}
		if i += n; j.isValidEntry(b[i:], offset+int64(i)) {
			return offset + int64(i), nil
		}
	}
}

// isValidEntry reports whether b starts with an intact entry that was written to this journal at the given offset.
func (j *journal) isValidEntry(b []byte, offset int64) bool {
	if len(b) < entryHeaderBytes+entryFixedBytes || binary.BigEndian.Uint32(b) != j.salt {
		return false
	}
	n := int64(binary.BigEndian.Uint32(b[4:]))
	return n >= entryFixedBytes && n <= int64(len(b)-entryHeaderBytes) && entryChecksum(b[:entryHeaderBytes+n], offset) == binary.BigEndian.Uint32(b[8:]) &&
		(offset == 0) == (entryKind(b[entryHeaderBytes]) == entryFirst)
}

// entryChecksum computes the checksum field for the encoded entry b at the given offset of the journal.
func entryChecksum(b []byte, offset int64) uint32 {
	sum := crc32.Checksum(binary.BigEndian.AppendUint64(make([]byte, 0, 8), uint64(offset)), castagnoli())
	return crc32.Update(crc32.Update(sum, castagnoli(), b[:8]), castagnoli(), b[entryHeaderBytes:])
}

// decodeEntry decodes an entry, starting at its kind field. The body of the result aliases b.
func decodeEntry(b []byte) journalEntry {
	return journalEntry{
		kind: entryKind(b[0]), endOffset: int64(binary.BigEndian.Uint64(b[1:])), dataLen: int64(binary.BigEndian.Uint64(b[9:])),
		dataCRC: binary.BigEndian.Uint32(b[17:]), source: binary.BigEndian.Uint64(b[21:]), body: b[entryFixedBytes:],
	}
}

// encodeEntry encodes an entry for the current end of the journal, because the checksum depends on the offset.
func (j *journal) encodeEntry(e *journalEntry) []byte {
	b := append(j.buf[:0], make([]byte, entryHeaderBytes)...)
	b = append(b, byte(e.kind))
	b = binary.BigEndian.AppendUint64(b, uint64(e.endOffset))
	b = binary.BigEndian.AppendUint64(b, uint64(e.dataLen))
	b = binary.BigEndian.AppendUint32(b, e.dataCRC)
	b = binary.BigEndian.AppendUint64(b, e.source)
	b = append(b, e.body...)
	binary.BigEndian.PutUint32(b, j.salt)
	binary.BigEndian.PutUint32(b[4:], uint32(len(b)-entryHeaderBytes))
	binary.BigEndian.PutUint32(b[8:], entryChecksum(b, j.size))
	return b
}

// acceptEntry makes the entry that was just written or replayed part of the journal, and advances the end past it.
func (j *journal) acceptEntry(e *journalEntry) {
	offset := j.size
	j.size += entryHeaderBytes + entryFixedBytes + int64(len(e.body))
	if e.kind == entryFirst {
		return
	}
	span := j.liveBySource[e.source]
	if span == nil {
		span = &liveRange{firstOffset: offset}
		j.liveBySource[e.source] = span
	}
	if e.kind == entrySnapshot {
		span.firstOffset, span.bytes = offset, 0
	}
	span.lastOffset = offset
	span.bytes += j.size - offset
}

// writeEntry writes an entry at the end of the journal, without syncing it or advancing the end. The caller follows up
// with acceptEntry or discardEntry.
func (j *journal) writeEntry(e *journalEntry) (err error) {
	j.buf = j.encodeEntry(e)
	_, err = j.f.WriteAt(j.buf, j.size)
	j.hasWrittenMarker = err == nil && e.kind == entrySyncMarker
	if cap(j.buf) > MaxRetainedBufferBytes {
		j.buf = nil
	}
	return err
}

// writeSyncMarker writes the marker that declares all entries so far durable.
func (j *journal) writeSyncMarker() error { return j.writeEntry(&journalEntry{kind: entrySyncMarker}) }

// writeCloseMarker declares that the output gets no more bytes until the journal is rewritten. It does nothing after a failed
// Write, whose bytes a power failure could bring back.
func (j *journal) writeCloseMarker() error {
	if !j.hasWrittenMarker {
		return nil
	}
	return j.writeEntry(&journalEntry{kind: entrySyncMarker, source: closeMarkerSource})
}

// discardEntry removes an entry that was written but not accepted.
func (j *journal) discardEntry() error { return j.f.Truncate(j.size) }

// needsCompaction reports whether most of the journal is obsolete, or whether it tracks far too many sources.
func (j *journal) needsCompaction() bool {
	if j.size < max(j.minCompactBytes, j.nextCompactionCheckSize) {
		return false
	}
	liveBytes := int64(0)
	for _, span := range j.liveBySource {
		liveBytes += span.bytes
	}
	j.nextCompactionCheckSize = j.size + j.size/4 // Count again once the journal has grown by a quarter.
	return j.size > 2*liveBytes || len(j.liveBySource) > 2*maxDedupSources
}

// rewrite atomically replaces the journal with a durable copy of its live entries. The copy states that the output is
// valid up to endOffset. If the copy cannot be written or renamed, the old journal remains unchanged.
func (j *journal) rewrite(bootID string, endOffset int64) error {
	syncDir, releaseDir, err := diskio.PrepareDirSync(j.disk, filepath.Dir(j.path))
	if err != nil {
		return err
	}
	defer releaseDir()
	path := j.path + ".new"
	f, err := j.disk.Open(path)
	if err != nil {
		return err
	}
	replacement := &journal{disk: j.disk, path: j.path, minCompactBytes: j.minCompactBytes, metadata: j.metadata,
		f: f, salt: rand.Uint32(), liveBySource: make(map[uint64]*liveRange)}
	if err := j.copyLiveEntries(replacement, bootID, endOffset); err != nil {
		return errors.Join(err, f.Close(), j.disk.Remove(path))
	}
	if err := j.disk.Rename(path, j.path); err != nil {
		return errors.Join(err, f.Close())
	}
	_ = j.close() // The new journal has replaced it.
	*j = *replacement
	if err := syncDir(); err != nil {
		// The rename may not be durable. A power failure could bring the old journal back, so nothing more may be acked. The
		// caller would retry if it recognized the cause as a full disk, so format it with %v, which errors.Is cannot unwrap.
		return fmt.Errorf("sync the directory of %s: %v", j.path, err)
	}
	return nil
}

// copyLiveEntries writes a first entry and all live entries to dst, and syncs it.
func (j *journal) copyLiveEntries(dst *journal, bootID string, endOffset int64) error {
	if err := dst.f.Truncate(0); err != nil { // A crash may have left a partial copy.
		return err
	}
	begin := journalEntry{kind: entryFirst, endOffset: endOffset, body: []byte(bootID)}
	if len(j.metadata) > 0 {
		begin.body = append(append(begin.body, 0), j.metadata...)
	}
	if err := dst.writeEntry(&begin); err != nil {
		return err
	}
	dst.acceptEntry(&begin)
	if len(j.liveBySource) > 0 {
		dropOldestSources(j.liveBySource, func(r *liveRange) int64 { return r.lastOffset })
		err := j.forEachEntry(j.size, func(offset int64, e *journalEntry) error {
			if span := j.liveBySource[e.source]; e.kind == entryFirst || span == nil || offset < span.firstOffset {
				return nil
			}
			e.endOffset = endOffset
			e.dataLen = 0
			e.dataCRC = 0
			if err := dst.writeEntry(e); err != nil {
				return err
			}
			dst.acceptEntry(e)
			return nil
		})
		if err != nil {
			return err
		}
	}
	// The marker declares the entries durable before they are synced. That is safe here, because dst becomes the journal only
	// after the sync.
	if err := dst.writeSyncMarker(); err != nil {
		return err
	}
	return dst.f.Sync()
}

// dropOldestSources deletes the least recently written sources from bySource, so that at most maxDedupSources remain.
// lastWritten returns a number that is greater for a source that was written later.
func dropOldestSources[V any](bySource map[uint64]V, lastWritten func(V) int64) {
	if len(bySource) <= maxDedupSources {
		return
	}
	sources := slices.SortedFunc(maps.Keys(bySource),
		func(a, b uint64) int { return cmp.Compare(lastWritten(bySource[a]), lastWritten(bySource[b])) })
	for _, source := range sources[:len(sources)-maxDedupSources] {
		delete(bySource, source)
	}
}

// loadDedupSet returns the dedup set of a source, which is the concatenated bodies of its live entries.
func (j *journal) loadDedupSet(source uint64) (seen []byte, err error) {
	span := j.liveBySource[source]
	if span == nil {
		return nil, nil
	}
	err = j.forEachEntry(j.size, func(offset int64, e *journalEntry) error {
		if e.kind != entryFirst && e.source == source && offset >= span.firstOffset {
			seen = append(seen, e.body...)
		}
		return nil
	})
	return seen, err
}

func (j *journal) close() error {
	f := j.f
	j.f, j.hasWrittenMarker = nil, false
	if f == nil {
		return nil
	}
	return f.Close()
}
