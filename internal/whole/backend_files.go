package whole

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"time"

	"weir/internal/base/glob"
	"weir/stream"
)

// fileBackend is the storageBackend of a whole-input role that stores its data as files in a directory on its node.
//
// The role collects records into numbered inputs, and runs its program once for each. For example, a role that produces
// a result every hour has one input per hour. Input n is the file input.n, and the program's output for it is result.n.
// Each has a checksum file. An input also has a journal, which records the IDs of the records in it.
//
// Methods whose names end in Locked require the role's mutex, wholeRole.mu.
type fileBackend struct{ *wholeRole }

// appendLocked writes records to the active (newest) input through fb.spool, which is an ordinary file sink.
func (fb fileBackend) appendLocked(ctx context.Context, rs []stream.Record, dedupUpdate stream.Seen, _ time.Time) error {
	path := fb.inputPath(fb.activeInput)
	if info, err := os.Stat(path); err != nil {
		return damagedError(path, err)
	} else if info.Size() != fb.inputChecksum.Bytes { // Someone else has altered the file, which the sink would not notice.
		return fb.inputChecksum.compare(path, checksum{Bytes: info.Size()}) // returns an error that states both sizes
	}
	if err := fb.spool.Write(ctx, rs, dedupUpdate); err != nil {
		return err
	}
	// Extend the checksum by the bytes that the sink has just written. This never fails.
	_, _ = fb.inputChecksum.Write(fb.spool.Written())
	// false skips the fsync. The saved checksum needs to be up to date only once the input is complete.
	_ = fb.inputChecksum.save(path, false)
	return nil
}

func (fb fileBackend) startNextInputLocked() error {
	if err := fb.inputChecksum.save(fb.inputPath(fb.activeInput), fb.IsDurable()); err != nil {
		return err
	}
	// Switch the sink to the next file. It carries its dedup set over.
	return fb.spool.Next(fb.inputPath(fb.activeInput + 1))
}

func (fb fileBackend) hasInput(n int) bool {
	_, err := os.Stat(fb.inputPath(n))
	return err == nil
}

func (fb fileBackend) openInput(n int) (inputReader, error) {
	input, err := os.Open(fb.inputPath(n))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, damagedError(fb.inputPath(n), err)
	} else if err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	return &inputFileReader{file: input}, nil
}

func (fb fileBackend) inputBytes() (bytes int64) {
	for _, path := range glob.FindIn(fb.dir, "input.*") {
		if info, err := os.Stat(path); err == nil {
			bytes += info.Size()
		}
	}
	return bytes
}

func (fb fileBackend) commitResult(_ context.Context, _ int, res *resultWriter) error {
	return res.commit(fb.IsDurable())
}

// ensureResultFile reports whether result n exists. This backend already stores it as a file, so nothing is created.
func (fb fileBackend) ensureResultFile(_ context.Context, n int) (bool, error) {
	_, err := os.Stat(fb.resultPath(n))
	return err == nil, nil
}

// releaseInput removes what is obsolete once input n has its result. If cfg.Accumulates is set, every run of the program
// also reads all earlier inputs, so the input file is kept.
func (fb fileBackend) releaseInput(n int) {
	obsolete := []string{fb.journalPath(n)}
	if !fb.cfg.Accumulates {
		obsolete = append(obsolete, fb.inputPath(n), checksumPath(fb.inputPath(n)))
	}
	for _, path := range obsolete {
		_ = os.Remove(path) // The file is already gone if this input has been released before.
	}
}

func (fb fileBackend) removeResult(n int) {
	_, _ = os.Remove(fb.resultPath(n)), os.Remove(checksumPath(fb.resultPath(n))) // The files may have been removed before a restart.
}

// IsDurable reports whether the role's files survive a restart of the node. If no directory is configured, they are in
// a temporary one, and do not.
func (fb fileBackend) IsDurable() bool { return fb.cfg.Dir != "" }

// inputFileReader reads an input file, and computes its checksum on the way.
type inputFileReader struct {
	file *os.File
	sum  checksum // of the bytes read so far
}

func (r *inputFileReader) Read(p []byte) (int, error) {
	n, err := r.file.Read(p)
	_, _ = r.sum.Write(p[:n]) // Writing to a checksum never fails.
	return n, err
}

func (r *inputFileReader) Close() error { return r.file.Close() }

// verify returns an error if the file does not match its saved checksum. A file without a saved checksum passes.
func (r *inputFileReader) verify() error {
	want, hasSum, err := loadChecksum(r.file.Name())
	if !hasSum {
		return err
	}
	if err := r.sum.extendFromFile(r.file, math.MaxInt64); err != nil { // Include whatever the program did not read.
		return damagedError(r.file.Name(), err)
	}
	return want.compare(r.file.Name(), r.sum)
}

// metadataFileBytes is the size of the file that SaveMetadata writes. It holds the value's CRC-32 (4 bytes), its length
// (2 bytes), the value itself, and zero padding.
const metadataFileBytes = 512

// SaveMetadata stores a small, opaque value next to the inputs. The node uses it to record where to resume. The update
// is atomic, because the file fits into one disk sector.
func (fb fileBackend) SaveMetadata(metadata []byte) error {
	if len(metadata) > metadataFileBytes-6 {
		return fmt.Errorf("keep a note of %d bytes: at most %d fit", len(metadata), metadataFileBytes-6)
	}
	b := make([]byte, metadataFileBytes)
	binary.BigEndian.PutUint32(b, crc32.ChecksumIEEE(metadata))
	binary.BigEndian.PutUint16(b[4:], uint16(len(metadata)))
	copy(b[6:], metadata)
	return overwriteSector(fb.metadataPath(), b, fb.IsDurable())
}

// LoadMetadata returns the value that SaveMetadata stored last, or nil if there is none or it is corrupt.
func (fb fileBackend) LoadMetadata() []byte {
	b, _ := os.ReadFile(fb.metadataPath())
	if len(b) != metadataFileBytes {
		return nil
	}
	metadata := b[6:min(6+int(binary.BigEndian.Uint16(b[4:])), metadataFileBytes)]
	if len(metadata) == 0 || crc32.ChecksumIEEE(metadata) != binary.BigEndian.Uint32(b) {
		return nil
	}
	return metadata
}

// metadataPath returns the path of the file that SaveMetadata writes.
func (r *wholeRole) metadataPath() string {
	r.statusMu.Lock()
	defer r.statusMu.Unlock()
	return filepath.Join(r.dir, ".note")
}
