package delta

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"weir/internal/base/atomicfile"
	"weir/internal/base/varint"
)

const (
	// MinValueBytes is the size from which a value is worth storing as patches. A smaller one is rewritten with the record that
	// contains it, which saves a file and a sync. The read history of about 1,100 files has this size.
	MinValueBytes = 32 << 10
	// maxValueBytes limits the size of a version in a File.
	maxValueBytes = 1 << 30
	// minPatchCostBytes is what even a tiny patch counts towards the next compaction. A disk writes a whole page for it
	// anyway, and each patch makes reading slower.
	minPatchCostBytes = 4 << 10
)

// ErrNoVersion means that a File lacks a version, which it does if it is missing or damaged.
var ErrNoVersion = errors.New("it lacks the stored version")

// A File holds versions of one value, each under an ID that identifies its content. It does not record which version is
// current. The caller adds a version, and then commits its ID elsewhere. After a crash in between, the earlier ID still
// works. Damage cannot be mistaken for such a crash, because a committed ID is then missing.
//
// The file is a series of frames: the Checksum of the payload, the payload's length, and the payload. That consists of the
// ID, and of a patch against the previous version. Numbers are uvarints. The file is only appended to or replaced
// atomically, so it can be read or copied at any time. There must be only one writer.
type File struct {
	path    string
	ids     []uint64
	patches [][]byte // one for each ID
	isTorn  bool     // an invalid frame follows the patches
}

// ReadFile reads a file up to its first invalid frame. A missing file has no versions.
func ReadFile(path string) (*File, error) {
	content, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return decodeFile(path, content), nil
}

func decodeFile(path string, content []byte) *File {
	f := &File{path: path}
	for r := (varint.Reader{Rest: content}); len(r.Rest) > 0; {
		checksum, payload := r.Uvarint(), varint.Reader{Rest: r.Bytes()}
		if len(payload.Rest) == 0 || Checksum(payload.Rest) != checksum {
			f.isTorn = true
			break
		}
		f.ids = append(f.ids, payload.Uvarint())
		f.patches = append(f.patches, payload.Rest)
	}
	return f
}

// ReadVersion returns one version of the file at path.
func ReadVersion(path string, id uint64) ([]byte, error) {
	f, err := ReadFile(path)
	if err != nil {
		return nil, err
	}
	return f.version(id)
}

// Store adds a value to the file at path, and returns its ID, which is its Checksum. committed has the IDs that are in use.
func Store(path string, value []byte, sync bool, committed ...uint64) (id uint64, _ error) {
	id = Checksum(value)
	if slices.Contains(committed, id) {
		return id, nil
	}
	f, err := ReadFile(path)
	if err != nil {
		return 0, err
	}
	return id, f.Add(id, value, committed, sync)
}

// IDs returns the IDs of the versions, oldest first.
func (f *File) IDs() []uint64 { return f.ids }

func (f *File) version(id uint64) ([]byte, error) {
	if i := slices.Index(f.ids, id); i >= 0 {
		return Apply(nil, maxValueBytes, f.patches[:i+1]...)
	}
	return nil, &fs.PathError{Op: "read", Path: f.path, Err: ErrNoVersion}
}

// Add stores a version, durably if sync is set. It may drop all others, except those in keep. f is outdated afterwards.
func (f *File) Add(id uint64, value []byte, keep []uint64, sync bool) error {
	if len(value) > maxValueBytes {
		return fmt.Errorf("write %s: the value has %d bytes; the limit is %d", f.path, len(value), maxValueBytes)
	}
	if f.needsCompaction(len(value)) {
		return f.compact(id, value, keep, sync)
	}
	// A version that is already there is only synced, since its writer may have been killed before it did that.
	var frame []byte
	if newestID := f.ids[len(f.ids)-1]; newestID != id {
		newest, err := f.version(newestID)
		if err != nil {
			return err
		}
		frame = appendFrame(nil, id, Diff(newest, value))
	}
	file, err := os.OpenFile(f.path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	if err := atomicfile.WriteAndClose(file, frame, sync); err != nil || !sync {
		return err
	}
	return atomicfile.SyncParent(f.path) // The same goes for the rename of a compaction.
}

// needsCompaction reports whether the file cannot be appended to, or its changes are as large as the value.
func (f *File) needsCompaction(valueBytes int) bool {
	cost := 0
	for _, patch := range f.patches {
		cost += max(len(patch), minPatchCostBytes)
	}
	return f.isTorn || len(f.ids) == 0 || cost > 2*max(valueBytes, MinValueBytes)
}

// compact replaces the file by one with the versions in keep and the new one.
func (f *File) compact(id uint64, value []byte, keep []uint64, sync bool) error {
	var content, previous []byte
	for i, keptID := range keep {
		if keptID == id || slices.Contains(keep[:i], keptID) {
			continue
		}
		if kept, err := f.version(keptID); err == nil { // Whoever needs a missing version reports that.
			content, previous = appendFrame(content, keptID, Diff(previous, kept)), kept
		}
	}
	return atomicfile.Replace(f.path, appendFrame(content, id, Diff(previous, value)), sync)
}

func appendFrame(b []byte, id uint64, patch []byte) []byte {
	payload := append(binary.AppendUvarint(nil, id), patch...)
	return varint.AppendBytes(binary.AppendUvarint(b, Checksum(payload)), payload)
}
