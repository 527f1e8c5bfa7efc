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
	"weir/internal/connector/file/diskio"
	"weir/stream"
)

// checksum is the length and the CRC-32C of the data that was written to it. A whole-input role keeps its input in
// files, and its program's output in result files. It stores a checksum for each, in a separate hidden file, so that
// damage fails the run instead of corrupting the output. Files from release 0.2.0 have no checksum, and are accepted
// unverified. The checksum of a result file also carries that file's framing.
type checksum struct {
	Bytes int64
	CRC   uint32

	// Block and RecordMax are the framing with which the role first read the result file to send it downstream: whether it
	// made blocks or single lines, and the maximum record size in bytes. Positions in the file are valid only under that
	// framing, and a later run may be configured with another.
	Block     bool
	RecordMax int64
}

func (c *checksum) Write(p []byte) (int, error) {
	c.Bytes += int64(len(p))
	c.CRC = crc32.Update(c.CRC, crc32.MakeTable(crc32.Castagnoli), p)
	return len(p), nil
}

// extendFromFile adds up to n further bytes of f to the checksum, starting at offset c.Bytes.
func (c *checksum) extendFromFile(f *os.File, n int64) error {
	_, err := io.Copy(c, io.NewSectionReader(f, c.Bytes, min(n, math.MaxInt64-c.Bytes)))
	return err
}

// compare returns an error unless got, which was computed from the file at path, matches c.
func (c checksum) compare(path string, got checksum) error {
	switch {
	case got.Bytes != c.Bytes:
		return damagedError(path, fmt.Errorf("it has %d bytes, and %d were written", got.Bytes, c.Bytes))
	case got.CRC != c.CRC:
		return damagedError(path, errors.New("its content differs from what was written"))
	}
	return nil
}

// verifyFile returns an error unless the entire contents of f match c.
func (c checksum) verifyFile(f *os.File) error {
	var got checksum
	if err := got.extendFromFile(f, math.MaxInt64); err != nil {
		return damagedError(f.Name(), err)
	}
	return c.compare(f.Name(), got)
}

// damagedError returns the permanent error for a file whose records are lost.
func damagedError(path string, cause error) error {
	if pe, ok := errors.AsType[*fs.PathError](cause); ok {
		cause = pe.Err
	}
	return &stream.ConfigError{Err: fmt.Errorf("%s is lost or damaged (%v): start over with --from-start", path, cause)}
}

func checksumPath(path string) string {
	dir, name := filepath.Split(path)
	return filepath.Join(dir, ".sum-"+strings.ReplaceAll(name, ".", "-"))
}

// loadChecksum returns the saved checksum of the file at path, and whether there is one.
func loadChecksum(path string) (c checksum, found bool, err error) {
	b, err := os.ReadFile(checksumPath(path))
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(b) == 0 {
		return c, false, nil
	}
	if err == nil {
		_, err = binary.Decode(b, binary.BigEndian, &c)
	}
	if err != nil {
		return c, false, damagedError(checksumPath(path), err)
	}
	return c, true, nil
}

// save stores c as the checksum of the file at path. If durable is set, it syncs the write to disk.
func (c checksum) save(path string, durable bool) error {
	b, _ := binary.Append(nil, binary.BigEndian, c) // A fixed-size value always encodes.
	return overwriteSector(checksumPath(path), b, durable)
}

// overwriteSector writes b, which must fit into a disk sector, at the start of a file. Such a write is atomic, and
// needs no free disk space after the first time.
func overwriteSector(path string, b []byte, durable bool) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return diskio.ClassifyDiskError(path, err) // wraps err as retryable if the disk is full, and otherwise as fatal
	}
	if err := atomicfile.WriteAndClose(f, b, durable); err != nil {
		return diskio.ClassifyDiskError(path, err)
	}
	return nil
}
