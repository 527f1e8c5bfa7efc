package postgres

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"slices"

	"weir/internal/base/spillbuffer"
	"weir/internal/connector/text"
	"weir/internal/failure/exitcode"
)

const (
	// bufferSegmentBytes is how much of a rowBuffer is held in memory, not counting its last row.
	bufferSegmentBytes = 4 << 20
	// Blocks grow as the tap reads on. The target size of a block is the total size of all earlier records, divided by
	// blockGrowthDivisor, but at least minBlockBytes and at most maxBlockBytes.
	minBlockBytes      = 4 << 10
	maxBlockBytes      = 512 << 10
	blockGrowthDivisor = 16
)

// rowBuffer holds the rows of one query result, so that a tap can finish its transaction without waiting for the
// pipeline. Each row is a line of JSON with its sort key: the values of the columns in whose order the tap reads the
// table. The tap resumes after a key, which it may do only once it has read all rows with that key. Of consecutive rows
// with equal keys, only the last therefore stores the key, and the others have an empty one.
//
// A buffer is filled, completed with prepareToRead, and then read once. It has one segment of rows in memory, and
// further segments spill to an unlinked temporary file.
type rowBuffer struct {
	rowCount      int64  // rows added since the last reset
	lineBytes     int64  // total size of their lines
	lastLoadedKey []byte // key of the last row that the method load has added

	segment      []byte // for each row: the key length and line length (4 bytes each), the key, the line
	readOffset   int    // start of the next row in segment
	file         spillbuffer.File
	fileReader   io.Reader // reads file after prepareToRead
	spilledSizes []int     // sizes of the segments in file that have not been read yet
}

func (b *rowBuffer) add(key, line []byte) error {
	if len(b.segment) >= bufferSegmentBytes {
		if err := b.spill(); err != nil {
			return err
		}
	}
	b.segment = binary.LittleEndian.AppendUint32(b.segment, uint32(len(key)))
	b.segment = binary.LittleEndian.AppendUint32(b.segment, uint32(len(line)))
	b.segment = append(append(b.segment, key...), line...)
	b.rowCount, b.lineBytes = b.rowCount+1, b.lineBytes+int64(len(line))
	return nil
}

// spill moves the segment in memory to the file.
func (b *rowBuffer) spill() error {
	if _, err := b.file.Write(b.segment); err != nil {
		return wrapDiskError(err)
	}
	b.spilledSizes = append(b.spilledSizes, len(b.segment))
	b.segment = b.segment[:0]
	return nil
}

// prepareToRead ends the filling of the buffer, so that its rows can be read.
func (b *rowBuffer) prepareToRead() error {
	if b.file.Size() == 0 {
		return nil
	}
	err := b.spill()
	b.fileReader = b.file.Reader()
	return err
}

// contents returns all rows in the format that load accepts. Call it after prepareToRead, and before reading any row.
func (b *rowBuffer) contents() io.Reader {
	if b.file.Size() > 0 {
		return b.file.Reader()
	}
	return bytes.NewReader(b.segment)
}

// load replaces the contents of the buffer with rowCount rows from r, and prepares it for reading.
func (b *rowBuffer) load(r io.Reader, rowCount int64) error {
	b.reset()
	var row bytes.Buffer // grows only as r delivers bytes, so a corrupt length cannot cause a huge allocation
	var lengths [8]byte
	for range rowCount {
		if _, err := io.ReadFull(r, lengths[:]); err != nil {
			return err
		}
		keyLen := binary.LittleEndian.Uint32(lengths[:])
		lineLen := binary.LittleEndian.Uint32(lengths[4:])
		row.Reset()
		if _, err := io.CopyN(&row, r, int64(keyLen)+int64(lineLen)); err != nil {
			return err
		}
		b.lastLoadedKey = row.Next(int(keyLen))
		if err := b.add(b.lastLoadedKey, row.Bytes()); err != nil {
			return err
		}
	}
	return b.prepareToRead()
}

func (b *rowBuffer) isEmpty() bool { return b.readOffset == len(b.segment) && len(b.spilledSizes) == 0 }

// peek returns the next row without consuming it. The buffer must not be empty. The slices are valid until the next
// call.
func (b *rowBuffer) peek() (key, line []byte, err error) {
	if b.readOffset == len(b.segment) {
		b.segment, b.readOffset = slices.Grow(b.segment[:0], b.spilledSizes[0])[:b.spilledSizes[0]], 0
		b.spilledSizes = b.spilledSizes[1:]
		if _, err := io.ReadFull(b.fileReader, b.segment); err != nil {
			return nil, nil, wrapDiskError(err)
		}
	}
	row := b.segment[b.readOffset:]
	keyLen, lineLen := binary.LittleEndian.Uint32(row), binary.LittleEndian.Uint32(row[4:])
	return row[8:][:keyLen], row[8+keyLen:][:lineLen], nil
}

// consumeRow advances past the row that peek has returned.
func (b *rowBuffer) consumeRow(key, line []byte) { b.readOffset += 8 + len(key) + len(line) }

// reset empties the buffer and frees its file.
func (b *rowBuffer) reset() {
	b.file.Reset()
	*b = rowBuffer{file: b.file, segment: b.segment[:0]}
}

// diskError reports that rows could not be stored on the local disk.
type diskError struct{ error }

func (diskError) ExitCode() int { return exitcode.Disk }

func wrapDiskError(err error) error {
	return diskError{fmt.Errorf("store the rows on disk: %w", err)}
}

// recordFramer groups the rows of a buffer into records: either one row each, or blocks of newline-separated rows.
// Framing is deterministic, so replaying the same rows yields the same records.
type recordFramer struct {
	rowBuffer
	rowsFramed       int64  // rows in all records so far
	bytesFramed      int64  // bytes in all records so far
	lastKey          []byte // latest non-empty key among those rows
	lastRowSharesKey bool   // the latest row has an empty key, because it shares its key with the next row
	body             []byte // reused for the result of frameRecord

	maxRows        int // row limit of the next record; 0 means none
	maxRecordBytes int // size limit of a block that has more than one row
	// rewriteRow, if not nil, returns the line to emit in place of a row, or an empty line to omit the row. Record
	// boundaries still follow the sizes of the original rows.
	rewriteRow func(key, line []byte) ([]byte, error)
}

func newRecordFramer(cfg *Config) recordFramer {
	return recordFramer{rowBuffer: rowBuffer{file: spillbuffer.File{Dir: cfg.Dir}}, maxRecordBytes: cfg.RecordMax}
}

// frameRecord returns the body of the next record. The buffer must not be empty. A row that exceeds maxRecordBytes is
// returned as a record by itself.
func (f *recordFramer) frameRecord(cfg *Config) ([]byte, error) {
	targetBytes := 1 // without blocks, the first row completes the record
	if cfg.Block {   // the tap emits blocks
		targetBytes = cmp.Or(cfg.BlockBytes, int(min(max(f.bytesFramed/blockGrowthDivisor, minBlockBytes), maxBlockBytes)))
	}
	f.body = f.body[:0]
	size := 0
	for rows := 0; !f.isEmpty() && size < targetBytes && (f.maxRows == 0 || rows < f.maxRows); rows++ {
		key, line, err := f.peek()
		if err != nil {
			return nil, err
		}
		if size > 0 && size+len(line) > f.maxRecordBytes {
			break
		}
		output := line
		// Rewrite the row before consuming it. If the last row were consumed and then failed, the buffer would be empty, as if
		// all its rows had been emitted.
		if f.rewriteRow != nil {
			if output, err = f.rewriteRow(key, line); err != nil {
				return nil, err
			}
		}
		if len(key) > 0 {
			f.lastKey = append(f.lastKey[:0], key...)
		}
		f.lastRowSharesKey = len(key) == 0
		f.consumeRow(key, line)
		f.rowsFramed++
		size += len(line) + 1
		if len(output) > 0 {
			f.body = append(append(f.body, output...), '\n')
		}
	}
	f.bytesFramed += int64(size)
	return f.body[:max(len(f.body)-1, 0)], nil
}

// rowTooLargeError returns the error for a row that exceeds the maximum record size.
func (s *dataSource) rowTooLargeError(row string, size int) error {
	return s.wrapError(text.BadDataErrorf("%s has %d bytes as JSON, more than %d: raise record-max", row, size, s.RecordMax))
}
