package stream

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
)

// segmentBytes is the size of a spill file, unless one buffer is larger. A file's space is freed when all its buffers are.
const segmentBytes = 16 << 20

// evictEvery is after how many written bytes all segments are evicted. What is read on its way to another spill so leaves memory again.
const evictEvery = 4 << 20

// spill keeps buffers in unlinked files. The files are mapped, so a spilled buffer is read like any other. It is safe for concurrent use,
// and holds its lock during no write.
type spill struct {
	dir   string       // "" = $TMPDIR
	log   *slog.Logger // nil = discard
	bytes atomic.Int64 // in use
	wrote atomic.Int64 // bytes, ever

	mu      sync.Mutex
	all     []*segment // It only grows.
	current *segment   // gets the next buffer
	empty   []*segment // They stay mapped, so that a handler which keeps a lent body cannot crash the node.
	failed  time.Time  // when a write last failed
	said    time.Time  // when the log last said so
}

// segment is one spill file. It is filled from its start. The spill's mu guards used and buffers.
type segment struct {
	file    *os.File
	mapped  []byte
	used    int
	buffers int
}

// SpillTo names the directory for the records that wait at a merge or an order beyond the budget; "" is $TMPDIR. log is told when it
// cannot be written. Call SpillTo before the budget is used.
func (b *Budget) SpillTo(dir string, log *slog.Logger) { b.spill.dir, b.spill.log = dir, log }

func newSegment(dir string, size int) (*segment, error) {
	f, err := os.CreateTemp(dir, "weir-spill-")
	if err != nil {
		return nil, err
	}
	g := &segment{file: f}
	if err = errors.Join(os.Remove(f.Name()), f.Truncate(int64(size))); err == nil {
		g.mapped, err = unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	runtime.AddCleanup(g, func(mapped []byte) { _ = unix.Munmap(mapped) }, g.mapped)
	return g, nil
}

// evict takes the pages that were read out of the process's memory. They come back when they are read again. g may be nil.
func (g *segment) evict() {
	if g != nil {
		_ = unix.Madvise(g.mapped, unix.MADV_DONTNEED) // the kernel takes them anyway when it needs them
	}
}

// evict evicts all segments.
func (s *spill) evict() {
	s.mu.Lock()
	all := s.all
	s.mu.Unlock()
	for _, g := range all {
		g.evict()
	}
}

// write returns a copy of buf on disk, and the segment to free it in. Both are nil if the disk does not take it.
func (s *spill) write(buf []byte) ([]byte, *segment) {
	if n := int64(len(buf)); s.wrote.Add(n)%evictEvery < n {
		s.evict()
	}
	g, at, err := s.reserve(len(buf))
	if g != nil {
		if _, err = g.file.WriteAt(buf, int64(at)); err == nil { // a write to the mapping could not report a full disk
			return g.mapped[at : at+len(buf) : at+len(buf)], g
		}
		s.free(g)
	}
	if err != nil {
		s.fail(err)
	}
	return nil, nil
}

// reserve finds room for n bytes. It finds none for a second after a failure.
func (s *spill) reserve(n int) (g *segment, at int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.failed) < time.Second {
		return nil, 0, nil
	}
	if g = s.current; g == nil || g.used+n > len(g.mapped) {
		if i := slices.IndexFunc(s.empty, func(g *segment) bool { return n <= len(g.mapped) }); i >= 0 {
			g = s.empty[i]
			s.empty = slices.Delete(s.empty, i, i+1)
		} else if g, err = newSegment(s.dir, max(n, segmentBytes)); err != nil {
			return nil, 0, err
		} else {
			s.all = append(s.all, g)
		}
		if old := s.current; old != nil && old.buffers == 0 {
			go s.recycle(old) // it waits only for the disk
		}
		s.current = g
	}
	at = g.used
	g.used += n
	g.buffers++
	return g, at, nil
}

// free gives back one buffer of a segment.
func (s *spill) free(g *segment) {
	g.evict()
	s.mu.Lock()
	defer s.mu.Unlock()
	if g.buffers--; g.buffers > 0 {
		return
	}
	if g.used = 0; g != s.current {
		go s.recycle(g) // it waits only for the disk
	}
}

// recycle gives the space of an empty segment back to the file system.
func (s *spill) recycle(g *segment) {
	if g.file.Truncate(0) != nil || g.file.Truncate(int64(len(g.mapped))) != nil {
		return // it is not used again
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.empty = append(s.empty, g)
}

// fail notes that the disk took nothing, and logs that at most once in laterSaid.
func (s *spill) fail(err error) {
	s.mu.Lock()
	s.failed = time.Now()
	say := s.log != nil && s.failed.Sub(s.said) >= laterSaid
	if say {
		s.said = s.failed
	}
	s.mu.Unlock()
	if say {
		s.log.Warn("records that wait for a merge or an order cannot spill to disk, so they stay in memory beyond --memory",
			"dir", cmp.Or(s.dir, os.TempDir()), "err", err)
	}
}
