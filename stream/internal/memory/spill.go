package memory

import (
	"cmp"
	"errors"
	"log/slog"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"weir/internal/base/tempdir"
)

// segmentBytes is the size of a segment, which is one of the files to which buffers are spilled. A larger buffer gets a
// segment of its own size. A segment's disk space is freed once all buffers in it are freed.
const segmentBytes = 16 << 20

// dropPagesIntervalBytes is how many bytes are written before the mapped pages of all segments are dropped from memory.
// A buffer that is being written may itself lie in a segment, and reading it brings its pages back into memory.
const dropPagesIntervalBytes = 4 << 20

// failureLogInterval is the minimum time between two log messages about failed writes.
const failureLogInterval = time.Minute

// SpillStore holds buffers on disk, for records that wait at a merge or an ordered role when the node is over its
// memory budget. It uses unlinked temporary files, which are memory-mapped, so a spilled buffer is read like any other
// slice. It is safe for concurrent use, and never holds its lock during a write.
type SpillStore struct {
	Dir          string       // "" means $TMPDIR
	Log          *slog.Logger // nil discards the log
	Bytes        atomic.Int64 // bytes currently spilled
	totalWritten atomic.Int64

	mu       sync.Mutex
	segments []*spillSegment // append-only
	current  *spillSegment   // receives the next buffer
	// freeSegments are ready for reuse. They stay mapped, so that the node does not crash if a handler still reads from a
	// buffer that has been freed.
	freeSegments []*spillSegment
	failedAt     time.Time // when a write last failed
	loggedAt     time.Time // when a failure was last logged
}

// spillSegment is one spill file, which is filled sequentially. SpillStore.mu protects used and Buffers.
type spillSegment struct {
	file    *os.File
	mapped  []byte
	used    int // bytes allocated so far
	Buffers int // buffers that have not been freed
}

func newSpillSegment(dir string, size int) (*spillSegment, error) {
	f, err := os.CreateTemp(dir, "weir-spill-")
	if err != nil {
		return nil, err
	}
	seg := &spillSegment{file: f}
	if err = errors.Join(os.Remove(f.Name()), f.Truncate(int64(size))); err == nil {
		seg.mapped, err = unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	runtime.AddCleanup(seg, func(mapped []byte) { _ = unix.Munmap(mapped) }, seg.mapped)
	return seg, nil
}

// dropPages removes the segment's pages from the process's resident memory. They are paged in again on the next read.
// seg may be nil.
func (seg *spillSegment) dropPages() {
	if seg != nil {
		_ = unix.Madvise(seg.mapped, unix.MADV_DONTNEED) // best effort: the kernel reclaims them under pressure anyway
	}
}

// DropAllPages calls dropPages on all segments.
func (s *SpillStore) DropAllPages() {
	s.mu.Lock()
	segments := s.segments
	s.mu.Unlock()
	for _, seg := range segments {
		seg.dropPages()
	}
}

// Write copies buf to disk. It returns the mapped copy, and the segment to pass to free. Both are nil if the write
// fails.
func (s *SpillStore) Write(buf []byte) ([]byte, *spillSegment) {
	if n := int64(len(buf)); s.totalWritten.Add(n)%dropPagesIntervalBytes < n { // the total has crossed a multiple of the interval
		s.DropAllPages()
	}
	seg, offset, err := s.reserve(len(buf))
	if seg != nil {
		if _, err = seg.file.WriteAt(buf, int64(offset)); err == nil { // unlike copying into the mapping, WriteAt reports a full disk as an error
			return seg.mapped[offset : offset+len(buf) : offset+len(buf)], seg
		}
		s.free(seg)
	}
	if err != nil {
		s.recordFailure(err)
	}
	return nil, nil
}

// reserve allocates n bytes in a segment. For one second after a failure, it returns a nil segment without trying.
func (s *SpillStore) reserve(n int) (seg *spillSegment, offset int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.failedAt) < time.Second {
		return nil, 0, nil
	}
	if seg = s.current; seg == nil || seg.used+n > len(seg.mapped) {
		if i := slices.IndexFunc(s.freeSegments, func(seg *spillSegment) bool { return n <= len(seg.mapped) }); i >= 0 {
			seg = s.freeSegments[i]
			s.freeSegments = slices.Delete(s.freeSegments, i, i+1)
		} else if seg, err = newSpillSegment(s.Dir, max(n, segmentBytes)); err != nil {
			return nil, 0, err
		} else {
			s.segments = append(s.segments, seg)
		}
		if old := s.current; old != nil && old.Buffers == 0 {
			go s.recycle(old) // in the background, because s.mu is held; it ends as soon as the disk responds
		}
		s.current = seg
	}
	offset = seg.used
	seg.used += n
	seg.Buffers++
	return seg, offset, nil
}

// free releases one buffer of a segment.
func (s *SpillStore) free(seg *spillSegment) {
	seg.dropPages()
	s.mu.Lock()
	defer s.mu.Unlock()
	if seg.Buffers--; seg.Buffers > 0 {
		return
	}
	if seg.used = 0; seg != s.current {
		go s.recycle(seg) // in the background, as in reserve
	}
}

// recycle returns the disk space of an empty segment to the file system, and makes the segment available for reuse.
func (s *SpillStore) recycle(seg *spillSegment) {
	if seg.file.Truncate(0) != nil || seg.file.Truncate(int64(len(seg.mapped))) != nil {
		return // the segment is not reused
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.freeSegments = append(s.freeSegments, seg)
}

// recordFailure records that a write has failed, and logs that at most once per failureLogInterval.
func (s *SpillStore) recordFailure(err error) {
	s.mu.Lock()
	s.failedAt = time.Now()
	shouldLog := s.Log != nil && s.failedAt.Sub(s.loggedAt) >= failureLogInterval
	if shouldLog {
		s.loggedAt = s.failedAt
	}
	s.mu.Unlock()
	if shouldLog {
		s.Log.Warn("records that wait for a merge or an order cannot spill to disk, so they stay in memory beyond --memory",
			"dir", cmp.Or(s.Dir, os.TempDir()), "err", err, "remedy", tempdir.Remedy)
	}
}
