package read

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"

	"weir/internal/base/atomicfile"
	"weir/internal/base/glob"
	"weir/internal/base/varint"
	"weir/stream"
)

const (
	// segmentBytes is how many bytes of records a file of the journal gets before the next begins. So much may stay after it is acked.
	segmentBytes = 8 << 20
	// frameHeadBytes is the size of a frame's head: CRC-32C of the rest and the payload's length as uint32, and a count as uint64.
	frameHeadBytes = 4 + 4 + 8
)

// journal keeps the records of a generation on disk until they are acked. They depend on timing, and their files may vanish, so nothing
// else could repeat them with the same IDs. A journal that is missing or damaged causes duplicates, and no loss.
//
// Each segment is a list of frames. The first has the ledger of what was acked by then. Each other has records, and counts those before them.
type journal struct {
	dir string
	run uint64

	file     *os.File // nil: the next write begins a segment
	size     int
	segments []uint64 // the count of records before each
}

func (j *journal) path(before uint64) string {
	return filepath.Join(j.dir, fmt.Sprintf("%016x-%016x.unacked", j.run, before))
}

// write makes records durable. acked is called if a segment begins.
func (j *journal) write(before uint64, records []byte, acked func() book) error {
	if j.file == nil || j.size >= segmentBytes {
		if err := j.begin(before, acked()); err != nil {
			return err
		}
	}
	j.size += len(records)
	return j.frame(before, records)
}

// begin starts a segment. Then it removes those that are acked, or of another generation.
func (j *journal) begin(before uint64, acked book) (err error) {
	j.close()
	if err := os.MkdirAll(j.dir, 0o700); err != nil {
		return err
	}
	j.file, err = os.OpenFile(j.path(before), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(j.frame(0, acked.ledger()), atomicfile.SyncDir(j.dir)); err != nil {
		j.close()
		return errors.Join(err, os.Remove(j.path(before)))
	}
	j.size = 0
	j.segments = append(j.segments, before)
	for len(j.segments) > 1 && j.segments[1] <= acked.count {
		j.segments = j.segments[1:]
	}
	for _, path := range glob.FindIn(j.dir, "*.unacked") {
		if path < j.path(j.segments[0]) || path > j.path(before) {
			_ = os.Remove(path) // It only takes room.
		}
	}
	return nil
}

// frame appends and syncs a frame. A failure ends the segment.
func (j *journal) frame(count uint64, payload []byte) error {
	var h [frameHeadBytes]byte
	binary.LittleEndian.PutUint32(h[4:], uint32(len(payload)))
	binary.LittleEndian.PutUint64(h[8:], count)
	binary.LittleEndian.PutUint32(h[:], crc32.Update(crc32.Checksum(h[4:], castagnoli()), castagnoli(), payload))
	_, err := j.file.Write(h[:])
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

func (j *journal) close() {
	if j.file != nil {
		_ = j.file.Close() // Its writes were checked.
		j.file = nil
	}
}

// recover returns the later of b and the journal's own book, and the records that follow it without a hole.
func (j *journal) recover(b book) (_ book, records []journaled) {
	var batches []frame
	for _, path := range glob.FindIn(j.dir, fmt.Sprintf("%016x-*.unacked", j.run)) {
		content, _ := os.ReadFile(path) // One that cannot be read is a hole.
		frames := parseFrames(content)
		if len(frames) == 0 {
			continue
		}
		if own := parseBook(frames[0].payload); own.count > b.count || b.partial {
			b = own
		}
		batches = append(batches, frames[1:]...)
	}
	for _, batch := range batches {
		for i, r := range parseRecords(nil, batch.payload) {
			if batch.count+uint64(i) == b.count+uint64(len(records)) {
				records = append(records, r)
			}
		}
	}
	return b, records
}

type frame struct {
	count   uint64
	payload []byte
}

// parseFrames returns the frames before the first one that is damaged.
func parseFrames(b []byte) (frames []frame) {
	for len(b) >= frameHeadBytes {
		end := frameHeadBytes + int64(binary.LittleEndian.Uint32(b[4:]))
		if end > int64(len(b)) || crc32.Checksum(b[4:end], castagnoli()) != binary.LittleEndian.Uint32(b) {
			break
		}
		frames = append(frames, frame{binary.LittleEndian.Uint64(b[8:]), b[frameHeadBytes:end]})
		b = b[end:]
	}
	return frames
}

// journaled is a record, and what it changes in the book.
type journaled struct {
	outcome         error // one of outcomes
	body            []byte
	header, changes pairs
}

// outcomes are what Next may return with a position. The journal has the index.
var outcomes = []error{nil, stream.ErrGone, stream.ErrGap}

func (r journaled) append(b []byte) []byte {
	b = append(b, byte(slices.Index(outcomes, r.outcome)))
	for _, field := range [][]byte{r.body, r.header, r.changes} {
		b = varint.AppendBytes(b, field)
	}
	return b
}

// parseRecords appends the records of a frame, which point into it.
func parseRecords(records []journaled, payload []byte) []journaled {
	for f := (varint.Reader{Rest: payload}); len(f.Rest) > 0; {
		outcome := f.Uvarint()
		r := journaled{body: f.Bytes(), header: f.Bytes(), changes: f.Bytes()}
		if f.Short || outcome >= uint64(len(outcomes)) {
			break
		}
		r.outcome = outcomes[outcome]
		records = append(records, r)
	}
	return records
}
