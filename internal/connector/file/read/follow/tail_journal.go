package follow

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"

	"weir/internal/base/atomicfile"
	"weir/internal/base/delta"
	"weir/internal/base/glob"
	"weir/internal/base/varint"
	"weir/internal/connector/file/read/filepos"
	"weir/stream"
)

const (
	// journalSegmentBytes is how many bytes of records a segment holds before the next one starts. Segments are deleted
	// whole, so this many bytes may stay on disk after they are acked.
	journalSegmentBytes = 8 << 20
	// frameHeaderBytes is the size of a frame's header: the CRC-32C of the rest of the frame (uint32), the length of
	// the payload (uint32), and a record count (uint64).
	frameHeaderBytes = 4 + 4 + 8
)

// recordJournal is a write-ahead log for a tap that follows growing files. It keeps the records of one generation on disk
// until they are acked, so that they can be resent with the same IDs after a crash. Reading the files again could not
// achieve that, because which lines form a record depends on timing, and the files may have been deleted. A missing or
// damaged journal causes duplicates, but no loss.
//
// The tap tracks its progress in an OffsetStore, which holds the acked offset of each followed file, and the count of
// acked records.
//
// The journal is a series of segment files, each a list of frames. The first frame holds the OffsetStore as it was when
// the segment started. Every other frame holds a batch of records, and the number of the generation's records before
// them.
//
// Each short run starts a generation, with almost the same offsets as the last. If those are large, the first frame of the
// generation therefore has no payload, and in place of a count the ID of their version in a delta.File. Releases up to 0.8.0
// take them from the read history.
type recordJournal struct {
	dir          string
	generationID uint64

	file     *os.File // the current segment; nil if the next write starts a new one
	size     int      // bytes of records in that segment
	segments []uint64 // for each live segment, the number of records before it

	offsetsBytes int // size of the offsets with which the current segment started
}

func (j *recordJournal) offsetsPath() string { return filepath.Join(j.dir, "offsets") }

func (j *recordJournal) segmentPath(recordsBefore uint64) string {
	return filepath.Join(j.dir, fmt.Sprintf("%016x-%016x.unacked", j.generationID, recordsBefore))
}

// appendBatch writes and syncs a batch of encoded records. It calls ackedOffsets only if it starts a new segment.
func (j *recordJournal) appendBatch(recordsBefore uint64, records []byte, ackedOffsets func() OffsetStore) error {
	if j.file == nil || j.size >= journalSegmentBytes {
		if err := j.startSegment(recordsBefore, ackedOffsets()); err != nil {
			return err
		}
	}
	j.size += len(records)
	return j.writeFrame(recordsBefore, records)
}

// startSegment starts a new segment, and then removes those that are fully acked or belong to another generation.
func (j *recordJournal) startSegment(recordsBefore uint64, ackedOffsets OffsetStore) (err error) {
	j.close()
	if err := os.MkdirAll(j.dir, 0o700); err != nil {
		return err
	}
	j.file, err = os.OpenFile(j.segmentPath(recordsBefore), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(j.writeOffsets(recordsBefore == 0, ackedOffsets.encode()), atomicfile.SyncDir(j.dir)); err != nil {
		j.close()
		return errors.Join(err, os.Remove(j.segmentPath(recordsBefore)))
	}
	j.size = 0
	j.segments = append(j.segments, recordsBefore)
	// A segment is fully acked once the count of acked records has reached the start of the next segment.
	for len(j.segments) > 1 && j.segments[1] <= ackedOffsets.count {
		j.segments = j.segments[1:]
	}
	// File names sort by generation and then by first record. Remove all files outside the range of the live segments.
	for _, path := range glob.FindIn(j.dir, "*.unacked") {
		if path < j.segmentPath(j.segments[0]) || path > j.segmentPath(recordsBefore) {
			_ = os.Remove(path) // A leftover segment only wastes space.
		}
	}
	return nil
}

// writeOffsets writes the first frame of a segment.
func (j *recordJournal) writeOffsets(startsGeneration bool, offsets []byte) error {
	if j.offsetsBytes = len(offsets); !startsGeneration || len(offsets) < delta.MinValueBytes {
		return j.writeFrame(0, offsets)
	}
	id, err := delta.Store(j.offsetsPath(), offsets, true)
	if err != nil {
		return err
	}
	return j.writeFrame(id, nil)
}

// isWorthEmptying reports whether a new segment would be small, or smaller than the acked records that it replaces.
func (j *recordJournal) isWorthEmptying() bool {
	return len(j.segments) > 1 || j.offsetsBytes < max(j.size, delta.MinValueBytes)
}

// writeFrame appends and syncs one frame. A failure closes the segment.
func (j *recordJournal) writeFrame(recordsBefore uint64, payload []byte) error {
	var header [frameHeaderBytes]byte
	binary.LittleEndian.PutUint32(header[4:], uint32(len(payload)))
	binary.LittleEndian.PutUint64(header[8:], recordsBefore)
	binary.LittleEndian.PutUint32(header[:], crc32.Update(crc32.Checksum(header[4:], filepos.CRCTable()), filepos.CRCTable(), payload))
	_, err := j.file.Write(header[:])
	if err == nil {
		_, err = j.file.Write(payload)
	}
	if err == nil {
		err = j.file.Sync()
	}
	if err != nil {
		j.close()
	}
	return err
}

func (j *recordJournal) close() {
	if j.file != nil {
		_ = j.file.Close() // All writes have been synced and checked.
		j.file = nil
	}
}

// recover reads the journal after a restart. offsets is the OffsetStore from the tap's checkpoint.
//
// recover returns the most recent OffsetStore, which is either offsets or one from the journal. If offsets was truncated
// to fit into the Raft log, one from the journal is preferred in any case. recover also returns the records that follow
// the returned store, up to the first one that is missing.
func (j *recordJournal) recover(offsets OffsetStore) (_ OffsetStore, records []journalRecord) {
	var batches []journalFrame
	for _, path := range glob.FindIn(j.dir, fmt.Sprintf("%016x-*.unacked", j.generationID)) {
		content, _ := os.ReadFile(path) // The records of an unreadable segment count as missing.
		frames := decodeFrames(content)
		if len(frames) == 0 {
			continue
		}
		encoded := frames[0].payload
		if len(encoded) == 0 {
			encoded, _ = delta.ReadVersion(j.offsetsPath(), frames[0].recordsBefore) // Without it, the checkpoint's offsets stay.
		}
		if saved := decodeOffsetStore(encoded); saved.count > offsets.count || offsets.truncated && len(encoded) > 0 {
			offsets = saved
		}
		batches = append(batches, frames[1:]...)
	}
	for _, batch := range batches {
		for i, r := range decodeJournalRecords(nil, batch.payload) {
			if batch.recordsBefore+uint64(i) == offsets.count+uint64(len(records)) {
				records = append(records, r)
			}
		}
	}
	return offsets, records
}

type journalFrame struct {
	recordsBefore uint64 // number of the generation's records before this frame
	payload       []byte
}

// decodeFrames returns the frames of a segment, up to the first damaged one.
func decodeFrames(b []byte) (frames []journalFrame) {
	for len(b) >= frameHeaderBytes {
		end := frameHeaderBytes + int64(binary.LittleEndian.Uint32(b[4:]))
		if end > int64(len(b)) || crc32.Checksum(b[4:end], filepos.CRCTable()) != binary.LittleEndian.Uint32(b) {
			break
		}
		frames = append(frames, journalFrame{binary.LittleEndian.Uint64(b[8:]), b[frameHeaderBytes:end]})
		b = b[end:]
	}
	return frames
}

// journalRecord is a record, together with the changes that it makes to the offset store.
type journalRecord struct {
	readErr         error // what the reader's Next returned with the record; one of journaledReadErrors
	body            []byte
	header, changes keyValueList // encoded key-value pairs: the record's headers, and its changes to the OffsetStore
}

// journaledReadErrors are the errors that a reader's Next may return along with a position: nil for a normal record,
// ErrGone for one that is skipped but keeps its sequence number, and ErrGap for a number without a record. The journal
// stores an error as its index in this list.
var journaledReadErrors = []error{nil, stream.ErrGone, stream.ErrGap}

func (r journalRecord) appendTo(b []byte) []byte {
	b = append(b, byte(slices.Index(journaledReadErrors, r.readErr)))
	for _, field := range [][]byte{r.body, r.header, r.changes} {
		b = varint.AppendBytes(b, field)
	}
	return b
}

// decodeJournalRecords appends the records in a frame's payload to records. They alias payload.
func decodeJournalRecords(records []journalRecord, payload []byte) []journalRecord {
	for dec := (varint.Reader{Rest: payload}); len(dec.Rest) > 0; {
		errIndex := dec.Uvarint()
		r := journalRecord{body: dec.Bytes(), header: dec.Bytes(), changes: dec.Bytes()}
		// Short means that the input ended too early.
		if dec.Short || errIndex >= uint64(len(journaledReadErrors)) {
			break
		}
		r.readErr = journaledReadErrors[errIndex]
		records = append(records, r)
	}
	return records
}
