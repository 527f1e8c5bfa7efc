package fault

import (
	"io/fs"
	"os"
	"syscall"
	"time"

	"weir/node/sink"
)

// hangsFrom is how long a write of state may take before its node counts as sick.
const hangsFrom = 10 * time.Second

// System returns the real files of this machine, which have no room while the disk has none. Nothing is synced, and no power cut harms them.
func (m *Mount) System() sink.Disk { return system{m.d} }

// StateDisk is the hook of that name for the node. The store of state has real files, so this is how it meets the disk's faults.
// A write hangs for as long as a sync takes hangsFrom or more.
func (m *Mount) StateDisk() error {
	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	switch {
	case m.d.fills.Load() > 0:
		return syscall.ENOSPC
	case m.d.lag >= hangsFrom:
		return syscall.EAGAIN
	}
	return nil
}

type system struct{ d *Disk }

func (s system) Open(path string) (sink.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	return systemFile{f, s.d}, nil
}

func (system) Rename(from, to string) error { return os.Rename(from, to) }
func (system) Remove(path string) error     { return os.Remove(path) }
func (system) SyncDir(string) error         { return nil }

type systemFile struct {
	*os.File
	d *Disk
}

// WriteAt writes half of p if the disk is full.
func (f systemFile) WriteAt(p []byte, at int64) (int, error) {
	full := f.d.fills.Load() > 0
	if size, err := f.Size(); !full || err != nil || at+int64(len(p)) <= size {
		return f.File.WriteAt(p, at)
	}
	n, _ := f.File.WriteAt(p[:len(p)/2], at) // it fails in any case
	return n, &fs.PathError{Op: "write", Path: f.Name(), Err: syscall.ENOSPC}
}

func (f systemFile) Size() (int64, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

func (systemFile) Sync() error { return nil }

// Lock does nothing: the lock of the data dir keeps other nodes out.
func (systemFile) Lock() error { return nil }

func (f systemFile) Named() bool {
	ours, _ := f.Stat()
	there, err := os.Stat(f.Name())
	return err == nil && os.SameFile(ours, there)
}
