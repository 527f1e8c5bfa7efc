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
	"weir/internal/exitcode"
)

const (
	// chunkBytes is how much of a spool is in memory, beside its last row.
	chunkBytes = 4 << 20
	// blockMin and blockMax are the bytes of the first blocks and of the largest, as for files. A block has a 16th of the bytes before it.
	blockMin   = 4 << 10
	blockMax   = 512 << 10
	blockShare = 16
)

// rowSpool holds the rows of one result, each with a key. It is filled, sealed, and then read once. What exceeds a chunk goes to a file
// without a name.
type rowSpool struct {
	rows    int64  // that were added
	bytes   int64  // of their lines
	lastKey []byte // of the last row that was loaded

	chunk  []byte // for each row two lengths of 4 bytes, the key and the line
	head   int    // where the next row begins in chunk
	file   spillbuffer.File
	sealed io.Reader // It reads the file after seal.
	chunks []int     // the sizes of those that are in the file, and yet to be read
}

func (s *rowSpool) add(key, line []byte) error {
	if len(s.chunk) >= chunkBytes {
		if err := s.spill(); err != nil {
			return err
		}
	}
	s.chunk = binary.LittleEndian.AppendUint32(s.chunk, uint32(len(key)))
	s.chunk = binary.LittleEndian.AppendUint32(s.chunk, uint32(len(line)))
	s.chunk = append(append(s.chunk, key...), line...)
	s.rows, s.bytes = s.rows+1, s.bytes+int64(len(line))
	return nil
}

func (s *rowSpool) spill() error {
	if _, err := s.file.Write(s.chunk); err != nil {
		return onDisk(err)
	}
	s.chunks = append(s.chunks, len(s.chunk))
	s.chunk = s.chunk[:0]
	return nil
}

// seal ends the filling.
func (s *rowSpool) seal() error {
	if s.file.Size() == 0 {
		return nil
	}
	err := s.spill()
	s.sealed = s.file.Reader()
	return err
}

// contents returns the rows of a sealed spool of which nothing was read, in the form that load takes.
func (s *rowSpool) contents() io.Reader {
	if s.file.Size() > 0 {
		return s.file.Reader()
	}
	return bytes.NewReader(s.chunk)
}

// load fills the spool with so many rows, and seals it.
func (s *rowSpool) load(r io.Reader, rows int64) error {
	s.clear()
	var row bytes.Buffer // It grows with the bytes that are there, whatever the lengths say.
	var lengths [8]byte
	for range rows {
		if _, err := io.ReadFull(r, lengths[:]); err != nil {
			return err
		}
		k := binary.LittleEndian.Uint32(lengths[:])
		n := binary.LittleEndian.Uint32(lengths[4:])
		row.Reset()
		if _, err := io.CopyN(&row, r, int64(k)+int64(n)); err != nil {
			return err
		}
		s.lastKey = row.Next(int(k))
		if err := s.add(s.lastKey, row.Bytes()); err != nil {
			return err
		}
	}
	return s.seal()
}

func (s *rowSpool) empty() bool { return s.head == len(s.chunk) && len(s.chunks) == 0 }

// peek returns the next row of a spool that is not empty. It is valid until the next call.
func (s *rowSpool) peek() (key, line []byte, err error) {
	if s.head == len(s.chunk) {
		s.chunk, s.head = slices.Grow(s.chunk[:0], s.chunks[0])[:s.chunks[0]], 0
		s.chunks = s.chunks[1:]
		if _, err := io.ReadFull(s.sealed, s.chunk); err != nil {
			return nil, nil, onDisk(err)
		}
	}
	row := s.chunk[s.head:]
	k, n := binary.LittleEndian.Uint32(row), binary.LittleEndian.Uint32(row[4:])
	return row[8:][:k], row[8+k:][:n], nil
}

// drop passes the row that peek has returned.
func (s *rowSpool) drop(key, line []byte) { s.head += 8 + len(key) + len(line) }

// clear empties the spool, and frees its file.
func (s *rowSpool) clear() {
	s.file.Reset()
	*s = rowSpool{file: s.file, chunk: s.chunk[:0]}
}

// diskError says that the rows cannot be kept.
type diskError struct{ error }

func (diskError) ExitCode() int { return exitcode.Disk }

func onDisk(err error) error {
	return diskError{fmt.Errorf("keep the rows on disk: %w", err)}
}

// cutter makes records of the rows of a spool. The same rows give the same records.
type cutter struct {
	rowSpool
	taken  int64  // rows in all records so far
	before int64  // bytes in them
	key    []byte // of the last of these rows that has one
	tied   bool   // the last row has none
	body   []byte

	rowsMax   int // the next record has at most so many rows; 0: any number
	recordMax int // no block of several rows is larger
	// revise returns the line that takes a row's place; empty: none does. It does not move the ends of records, and may be nil.
	revise func(key, line []byte) ([]byte, error)
}

func newCutter(cfg *Config) cutter {
	return cutter{rowSpool: rowSpool{file: spillbuffer.File{Dir: cfg.Dir}}, recordMax: cfg.RecordMax}
}

// cut returns the next record of a spool that is not empty. A row that is too large is a record of its own.
func (c *cutter) cut(cfg *Config) ([]byte, error) {
	target := 1
	if cfg.Block {
		target = cmp.Or(cfg.BlockBytes, int(min(max(c.before/blockShare, blockMin), blockMax)))
	}
	c.body = c.body[:0]
	size := 0
	for rows := 0; !c.empty() && size < target && (c.rowsMax == 0 || rows < c.rowsMax); rows++ {
		key, line, err := c.peek()
		if err != nil {
			return nil, err
		}
		if size > 0 && size+len(line) > c.recordMax {
			break
		}
		now := line
		if c.revise != nil { // After an error the row stays, or the page might seem to be finished.
			if now, err = c.revise(key, line); err != nil {
				return nil, err
			}
		}
		if len(key) > 0 {
			c.key = append(c.key[:0], key...)
		}
		c.tied = len(key) == 0
		c.drop(key, line)
		c.taken++
		size += len(line) + 1
		if len(now) > 0 {
			c.body = append(append(c.body, now...), '\n')
		}
	}
	c.before += int64(size)
	return c.body[:max(len(c.body)-1, 0)], nil
}

// tooLarge is the error of a row that fits into no record.
func (s *source) tooLarge(row string, size int) error {
	return s.named(text.BadDataErrorf("%s has %d bytes as JSON, more than %d: raise record-max", row, size, s.RecordMax))
}
