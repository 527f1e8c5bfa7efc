package fault

import (
	"io/fs"
	"os"
	"syscall"
	"time"

	"weir/internal/connector/file/diskio"
)

// hungSyncThreshold decides when a slow simulated disk counts as hung: when a sync takes at least this long. The value
// is how long a write to a shard store may take before its node counts as unhealthy.
const hungSyncThreshold = 10 * time.Second

// System returns a diskio.Disk that is backed by the operating system's real files.
//
// A simulated node normally uses an in-memory Disk, which it accesses through a Mount, but some code needs real files.
// Those cannot grow while the simulated disk is full. Their syncs only wait for its latency, and simulated power cuts
// do not harm them.
func (m *Mount) System() diskio.Disk { return osDisk{m} }

// StateDisk returns the error, if any, with which the next write to a node's shard store should fail. That store uses
// real files, so the simulator passes this method to the node as a hook, which the node calls before each such write.
//
// The error is ENOSPC while the simulated disk is full. It is EAGAIN while that disk is hung, which the node treats as
// a write that does not return.
func (m *Mount) StateDisk() error {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	switch {
	case m.disk.diskFullFaults.Load() > 0: // the number of active faults that make the disk full
		return syscall.ENOSPC
	case m.disk.syncDelay >= hungSyncThreshold:
		return syscall.EAGAIN
	}
	return nil
}

// osDisk implements diskio.Disk with real files. It consults the simulated disk only to learn whether that is full or slow.
type osDisk struct{ mount *Mount }

func (d osDisk) Open(path string) (diskio.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	return osFile{f, d.mount}, nil
}

func (osDisk) Rename(from, to string) error { return os.Rename(from, to) }
func (osDisk) Remove(path string) error     { return os.Remove(path) }

func (d osDisk) SyncDir(string) error {
	d.mount.AwaitSync()
	return nil
}

// osFile is a real file that was opened through an osDisk.
type osFile struct {
	*os.File
	mount *Mount
}

// WriteAt writes p at off. If the disk is full and the write would grow the file, it writes half of p and fails, as a
// real disk may run out of space in the middle of a write.
func (f osFile) WriteAt(p []byte, off int64) (int, error) {
	full := f.mount.disk.diskFullFaults.Load() > 0
	if size, err := f.Size(); !full || err != nil || off+int64(len(p)) <= size {
		return f.File.WriteAt(p, off)
	}
	n, _ := f.File.WriteAt(p[:len(p)/2], off) // the call fails in any case
	return n, &fs.PathError{Op: "write", Path: f.Name(), Err: syscall.ENOSPC}
}

func (f osFile) Size() (int64, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

func (f osFile) Sync() error {
	f.mount.AwaitSync()
	return nil
}

// Lock does nothing, because the lock on the data directory keeps other nodes out.
func (osFile) Lock() error { return nil }

// Named reports whether the path under which the file was opened still refers to it.
func (f osFile) Named() bool {
	opened, _ := f.Stat()
	atPath, err := os.Stat(f.Name())
	return err == nil && os.SameFile(opened, atPath)
}
