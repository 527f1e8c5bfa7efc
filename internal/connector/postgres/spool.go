package postgres

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"slices"

	"weir/internal/base/exit"
	"weir/internal/base/spool"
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
	rows  int64 // that were added
	bytes int64 // of their lines

	chunk  []byte // for each row two lengths of 4 bytes, the key and the line
	head   int    // where the next row begins in chunk
	file   spool.File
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

func (diskError) ExitCode() int { return exit.Disk }

func onDisk(err error) error {
	return diskError{fmt.Errorf("keep the rows in a temporary file: %w", err)}
}

// cutter makes records of the rows of a spool. The same rows give the same records.
type cutter struct {
	rowSpool
	taken  int64  // rows in all records so far
	before int64  // bytes in them
	key    []byte // of the last of these rows that has one
	body   []byte
}

// newCutter makes a cutter that spills to dir.
func newCutter(dir string) cutter { return cutter{rowSpool: rowSpool{file: spool.File{Dir: dir}}} }

// cut returns the next record of a spool that is not empty. which names a row that is too large, by its key.
func (c *cutter) cut(cfg *Config, which func(key []byte) string) ([]byte, error) {
	target := 0
	if cfg.Block {
		target = cmp.Or(cfg.BlockBytes, int(min(max(c.before/blockShare, blockMin), blockMax)))
	}
	c.body = c.body[:0]
	for !c.empty() && (len(c.body) == 0 || len(c.body) < target) {
		key, line, err := c.peek()
		if err != nil {
			return nil, err
		}
		if len(c.body)+len(line) > cfg.RecordMax {
			if len(c.body) > 0 {
				break
			}
			return nil, badData("%s has %d bytes as JSON, more than %d: raise record-max", which(key), len(line), cfg.RecordMax)
		}
		if len(key) > 0 {
			c.key = append(c.key[:0], key...)
		}
		c.body = append(append(c.body, line...), '\n')
		c.drop(key, line)
		c.taken++
	}
	c.before += int64(len(c.body))
	return c.body[:len(c.body)-1], nil
}
