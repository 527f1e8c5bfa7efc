package whole

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"

	"weir/internal/base/atomicfile"
	"weir/node/sink"
	"weir/stream"
)

// sum is the length and the CRC-32C of what was written to it. Each input and result has one, in a hidden file of its own. The files
// that release 0.2.0 stored have none, and are taken as they are.
type sum struct {
	Bytes int64
	CRC   uint32

	// How a result was first cut into records.
	Block     bool
	RecordMax int64
}

func (s *sum) Write(p []byte) (int, error) {
	s.Bytes += int64(len(p))
	s.CRC = crc32.Update(s.CRC, crc32.MakeTable(crc32.Castagnoli), p)
	return len(p), nil
}

// read adds up to n more bytes of a file.
func (s *sum) read(f *os.File, n int64) error {
	_, err := io.Copy(s, io.NewSectionReader(f, s.Bytes, min(n, math.MaxInt64-s.Bytes)))
	return err
}

// match returns an error unless got, which was read from path, is what was written.
func (s sum) match(path string, got sum) error {
	switch {
	case got.Bytes != s.Bytes:
		return damaged(path, fmt.Errorf("it has %d bytes, and %d were written", got.Bytes, s.Bytes))
	case got.CRC != s.CRC:
		return damaged(path, errors.New("it has other bytes than were written"))
	}
	return nil
}

// check returns an error unless a file has what was written, and nothing else.
func (s sum) check(f *os.File) error {
	var got sum
	if err := got.read(f, math.MaxInt64); err != nil {
		return damaged(f.Name(), err)
	}
	return s.match(f.Name(), got)
}

// damaged is the error of a file that has lost records for good.
func damaged(path string, why error) error {
	if pe, ok := errors.AsType[*fs.PathError](why); ok {
		why = pe.Err
	}
	return &stream.ConfigError{Err: fmt.Errorf("%s is lost or damaged (%v): start over with --from-start", path, why)}
}

func sumPath(path string) string {
	dir, name := filepath.Split(path)
	return filepath.Join(dir, ".sum-"+strings.ReplaceAll(name, ".", "-"))
}

// loadSum returns the sum of the file at path, and whether it has one.
func loadSum(path string) (s sum, known bool, err error) {
	b, err := os.ReadFile(sumPath(path))
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(b) == 0 {
		return s, false, nil
	}
	if err == nil {
		_, err = binary.Decode(b, binary.BigEndian, &s)
	}
	if err != nil {
		return s, false, damaged(sumPath(path), err)
	}
	return s, true, nil
}

// save keeps the sum of the file at path.
func (s sum) save(path string, durable bool) error {
	b, _ := binary.Append(nil, binary.BigEndian, s) // its size is fixed
	return overwrite(sumPath(path), b, durable)
}

// overwrite puts at most a sector at the start of a file. That is atomic, and needs no room on the disk after the first time.
func overwrite(path string, b []byte, durable bool) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return sink.DiskFailed(path, err)
	}
	if err := atomicfile.WriteAndClose(f, b, durable); err != nil {
		return sink.DiskFailed(path, err)
	}
	return nil
}

// noteBytes is the size of the file of a note: its CRC-32 (4), its length (2), the note, and zeros.
const noteBytes = 512

// SaveNote keeps a note beside the files.
func (r files) SaveNote(note []byte) error {
	if len(note) > noteBytes-6 {
		return fmt.Errorf("keep a note of %d bytes: at most %d fit", len(note), noteBytes-6)
	}
	b := make([]byte, noteBytes)
	binary.BigEndian.PutUint32(b, crc32.ChecksumIEEE(note))
	binary.BigEndian.PutUint16(b[4:], uint16(len(note)))
	copy(b[6:], note)
	return overwrite(r.notePath(), b, r.IsDurable())
}

// LoadNote returns the last note; nil: there is none that is whole.
func (r files) LoadNote() []byte {
	b, _ := os.ReadFile(r.notePath())
	if len(b) != noteBytes {
		return nil
	}
	note := b[6:min(6+int(binary.BigEndian.Uint16(b[4:])), noteBytes)]
	if len(note) == 0 || crc32.ChecksumIEEE(note) != binary.BigEndian.Uint32(b) {
		return nil
	}
	return note
}

func (r *role) notePath() string {
	r.shown.Lock()
	defer r.shown.Unlock()
	return filepath.Join(r.dir, ".note")
}
