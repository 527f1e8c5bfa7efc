package fault

import (
	"io/fs"
	"os"
	"syscall"
	"time"

	"weir/node/sink"
)

// hungSyncThreshold is the simulated sync delay from which a write to a shard store counts as hung. It is how long such a
// write may take before its node counts as unhealthy.
const hungSyncThreshold = 10 * time.Second

// System returns a sink.Disk on the operating system's real files, for code that cannot use the simulated, in-memory
// Disk. A Mount is a node's access to that simulated Disk. The real files cannot grow while the simulated disk is full.
// They are never synced, and simulated power cuts do not harm them.
func (m *Mount) System() sink.Disk { return osDisk{m.disk} }

// StateDisk returns the fault, if any, for the next write to a node's shard store. It implements node.Hooks.StateDisk,
// which a node calls before each such write. That store uses real files, so the hook is how the simulated disk's faults
// reach it. StateDisk returns ENOSPC while the disk is full. While a sync takes hungSyncThreshold or more, it returns
// EAGAIN, which the node treats as a write that hangs.
func (m *Mount) StateDisk() error {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	switch {
	case m.disk.diskFullFaults.Load() > 0:
		return syscall.ENOSPC
	case m.disk.syncDelay >= hungSyncThreshold:
		return syscall.EAGAIN
	}
	return nil
}

// osDisk implements sink.Disk with real files. It consults the simulated disk only to learn whether that is full.
type osDisk struct{ disk *Disk }

func (d osDisk) Open(path string) (sink.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	return osFile{f, d.disk}, nil
}

func (osDisk) Rename(from, to string) error { return os.Rename(from, to) }
func (osDisk) Remove(path string) error     { return os.Remove(path) }
func (osDisk) SyncDir(string) error         { return nil }

// osFile is a real file that was opened through an osDisk.
type osFile struct {
	*os.File
	disk *Disk
}

// WriteAt writes p at off. If the disk is full and the write would grow the file, it writes half of p and fails.
func (f osFile) WriteAt(p []byte, off int64) (int, error) {
	full := f.disk.diskFullFaults.Load() > 0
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

func (osFile) Sync() error { return nil }

// Lock does nothing, because the lock on the data directory keeps other nodes out.
func (osFile) Lock() error { return nil }

// Named reports whether the path under which the file was opened still refers to it.
func (f osFile) Named() bool {
	opened, _ := f.Stat()
	atPath, err := os.Stat(f.Name())
	return err == nil && os.SameFile(opened, atPath)
}
