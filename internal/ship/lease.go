package ship

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"weir/internal/base/bytesize"
)

const (
	// leaseSuffix ends the name of a lease's file, which has the manifest and is locked while the bundle is in use.
	leaseSuffix = ".lease"
	// blockBytes is the unit in which most file systems store a file.
	blockBytes = 4096
	// copyBytes is how much of a file is copied between two looks at the context.
	copyBytes = 64 << 20
)

// lease reserves the room for a bundle, and keeps its files from eviction.
type lease struct {
	c   cache
	m   *manifest
	f   *os.File
	dir string // of the working copy
}

// admit makes room for a bundle, and on the disk also for its working copy if there will be one.
func (s *Store) admit(ctx context.Context, c cache, m *manifest, copied bool) (*lease, error) {
	own := m.sizes()
	if need := onDisk(own); need > s.cfg.BytesMax {
		return nil, refuse("the shipped files take %s, but the node caches at most %s: raise --ship-cache", rounded(need), size.Bytes(s.cfg.BytesMax))
	}
	all, err := lock(filepath.Join(string(c), "lock"), os.O_CREATE)
	for errors.Is(err, errLocked) {
		if err = pause(ctx); err == nil {
			all, err = lock(filepath.Join(string(c), "lock"), os.O_CREATE)
		}
	}
	if err != nil {
		return nil, c.explain(err)
	}
	defer unlock(all)
	used, err := c.sweep()
	if err != nil {
		return nil, err
	}
	maps.Copy(used, own)
	room := s.cfg.BytesMax - onDisk(used)
	if room < 0 {
		return nil, fmt.Errorf("the shipped files of all pipelines take %s, but the node caches at most %s: raise --ship-cache, or remove a pipeline",
			rounded(onDisk(used)), size.Bytes(s.cfg.BytesMax))
	}
	need := c.lacks(m.files) + 2*blocks(int64(len(m.text)))
	for _, e := range m.entries {
		if copied {
			need += blocks(e.size)
		}
	}
	if err := c.evict(used, room, need-s.freeBytes(string(c))); err != nil {
		return nil, c.explain(err)
	}
	l := &lease{c: c, m: m, dir: c.work(rand.Text())}
	if l.f, err = lock(l.dir+leaseSuffix, os.O_CREATE|os.O_EXCL); err != nil {
		return nil, c.explain(err)
	}
	if _, err := l.f.Write(m.text); err != nil {
		l.release()
		return nil, c.explain(err)
	}
	l.touch()
	return l, nil
}

// sweep removes what dead processes have left, and returns the sizes of the files that are in use, by hash.
func (c cache) sweep() (map[string]int64, error) {
	list, err := os.ReadDir(c.work(""))
	used := make(map[string]int64)
	for _, e := range list {
		name, isLease := strings.CutSuffix(e.Name(), leaseSuffix)
		switch f, err := lock(c.work(name+leaseSuffix), 0); {
		case err == nil:
			unlock(f)
			removeAll(c.work(e.Name()))
		case errors.Is(err, fs.ErrNotExist):
			removeAll(c.work(e.Name()))
		case isLease:
			text, _ := os.ReadFile(c.work(e.Name())) // it fails if the lease has just ended
			if m, err := parse(text); err == nil {
				maps.Copy(used, m.sizes())
			}
		}
	}
	return used, err
}

// evict removes unused files, the least recently used first, until they fit into room and short bytes of the disk were freed.
func (c cache) evict(used map[string]int64, room, short int64) error {
	list, err := os.ReadDir(c.file(""))
	if err != nil {
		return err
	}
	var unused []fs.FileInfo
	var total int64
	for _, e := range list {
		if _, ok := used[strings.TrimSuffix(e.Name(), partSuffix)]; ok {
			continue
		}
		if info, err := e.Info(); err == nil {
			unused, total = append(unused, info), total+blocks(info.Size())
		}
	}
	if short > total {
		return syscall.ENOSPC
	}
	slices.SortFunc(unused, func(a, b fs.FileInfo) int { return a.ModTime().Compare(b.ModTime()) })
	for excess := max(total-room, short); excess > 0; unused = unused[1:] {
		if err := os.RemoveAll(c.file(unused[0].Name())); err != nil {
			return err
		}
		excess -= blocks(unused[0].Size())
	}
	return nil
}

// lacks is how many bytes of the files have yet to arrive. A file counts at least 1 until it is whole.
func (c cache) lacks(files []entry) (bytes int64) {
	for _, e := range files {
		if c.size(e.hash) != e.size {
			bytes += max(e.size-max(c.size(e.hash+partSuffix), 0), 1)
		}
	}
	return bytes
}

// unpack makes the working copy. It removes the files of the cache that turn out to be damaged, and then returns errMismatch.
func (l *lease) unpack(ctx context.Context) (damaged error) {
	removeAll(l.dir)
	if err := os.Mkdir(l.dir, 0o700); err != nil {
		return err
	}
	root, err := os.OpenRoot(l.dir)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, e := range l.m.entries {
		switch e.kind {
		case kindDir:
			err = root.Mkdir(e.name, 0o700)
		case kindLink:
			target, _ := filepath.Rel(path.Dir(e.name), e.target) // both are local
			err = root.Symlink(target, e.name)
		default:
			err = l.copy(ctx, root, e)
		}
		switch {
		case errors.Is(err, errMismatch):
			_ = os.Remove(l.c.file(e.hash)) // the next try finds it again
			damaged = fmt.Errorf("read %q from the cache of shipped files in %s: %w", e.name, l.c, err)
		case errors.Is(err, fs.ErrExist):
			return refuse("cannot ship %q: the node's file system does not tell it from another name", e.name)
		case err != nil:
			return err
		}
	}
	return damaged
}

// copy lets the kernel copy, which shares the blocks where the file system can, and then hashes the copy.
func (l *lease) copy(ctx context.Context, root *os.Root, e entry) error {
	from, err := os.Open(l.c.file(e.hash))
	if errors.Is(err, fs.ErrNotExist) {
		return errMismatch
	} else if err != nil {
		return err
	}
	defer from.Close()
	mode := fs.FileMode(0o600)
	if e.kind == kindProgram {
		mode = 0o700
	}
	to, err := root.OpenFile(e.name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	for err == nil {
		if err = context.Cause(ctx); err == nil {
			_, err = io.CopyN(to, from, copyBytes)
		}
	}
	if err == io.EOF {
		err = nil
	}
	// A child that is being started shares the descriptor, and meanwhile the file cannot be executed (ETXTBSY). The second lock
	// waits until the last copy of the descriptor is closed.
	_ = syscall.Flock(int(to.Fd()), syscall.LOCK_EX)
	if err := errors.Join(err, to.Close()); err != nil {
		return err
	}
	written, err := root.Open(e.name)
	if err != nil {
		return err
	}
	defer unlock(written)
	_ = syscall.Flock(int(written.Fd()), syscall.LOCK_SH)
	hash, _, err := hashAll(written)
	if err == nil && hash != e.hash {
		return errMismatch
	}
	return err
}

// touch marks the files as used now.
func (l *lease) touch() {
	now := time.Now()
	for hash := range l.m.sizes() {
		_ = os.Chtimes(l.c.file(hash), now, now) // it may not have arrived
	}
}

func (l *lease) release() {
	l.touch()
	removeAll(l.dir)
	removeAll(l.f.Name())
	unlock(l.f)
}

// removeAll also removes the directories that a program has made read-only. The next sweep tries what is left.
func removeAll(name string) {
	if os.RemoveAll(name) == nil {
		return
	}
	_ = filepath.WalkDir(name, func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			_ = os.Chmod(name, 0o700)
		}
		return nil
	})
	_ = os.RemoveAll(name)
}

// freeBytes is the room on the disk of a directory. It is without limit where the file system does not tell.
func freeBytes(dir string) int64 {
	var st syscall.Statfs_t
	if syscall.Statfs(dir, &st) != nil || st.Blocks == 0 {
		return math.MaxInt64
	}
	return int64(min(float64(st.Bavail)*float64(st.Bsize), math.MaxInt64/2))
}

func blocks(bytes int64) int64 { return (bytes + blockBytes - 1) / blockBytes * blockBytes }

func onDisk(sizes map[string]int64) (bytes int64) {
	for _, n := range sizes {
		bytes += blocks(n)
	}
	return bytes
}

// rounded rounds a large size up to whole MiB.
func rounded(bytes int64) size.Bytes {
	if bytes > 1<<20 {
		bytes = (bytes + 1<<20 - 1) >> 20 << 20
	}
	return size.Bytes(bytes)
}
