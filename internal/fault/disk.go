package fault

import (
	"io"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"weir/internal/base/draw"
	"weir/internal/connector/file/diskio"
)

// Disk is the simulated, in-memory disk on which the sinks of one machine write their files. It outlives the nodes of
// the machine, each of which accesses it through a Mount.
//
// Disk exists to test that sinks sync before they ack. It logs every change that is not yet synced, and a power cut
// (Cut) preserves an arbitrary part of them: some writes, half a write, later writes without earlier ones, or a new
// file size without the data. A Disk is safe for concurrent use.
type Disk struct {
	NoSync bool // makes syncs ineffective: a planted bug that the simulator's checks must find

	seed           uint64
	diskFullFaults atomic.Int64 // number of active disk-full faults

	// mu protects the fields below, and all inodes.
	mu           sync.Mutex
	files        map[string]*inode   // by path, as programs see them
	dirSnapshots []map[string]*inode // the value of files before each creation, rename or removal that is not yet synced
	syncDelay    time.Duration       // how long each sync takes, except those of the Raft log
	logSyncDelay time.Duration       // how long each sync of the Raft log takes
	randCount    uint64              // random numbers generated so far
	powerCuts    int                 // power cuts so far
}

// inode holds the contents of a file.
type inode struct {
	data       []byte       // as programs see them
	dirty      []fileChange // the changes since the last Sync, oldest first
	lockHolder *diskFile
}

// fileChange is one write or truncation, with the information needed to undo it.
type fileChange struct {
	offset   int64
	bytes    []byte
	truncate bool   // the change sets the file's size to offset
	oldSize  int64  // the file's size before the change
	oldBytes []byte // the bytes that the change overwrites or removes
}

// NewDisk returns an empty disk. The seed determines what survives its power cuts.
func NewDisk(seed uint64) *Disk {
	return &Disk{seed: seed, files: make(map[string]*inode)}
}

// Fill starts (delta 1) or ends (delta -1) a disk-full fault. While any is active, writes that grow a file fail.
func (d *Disk) Fill(delta int) { d.diskFullFaults.Add(int64(delta)) }

// Lag changes the sync latency by delta. It also affects the syncs that are in progress.
func (d *Disk) Lag(delta time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.syncDelay += delta
	d.logSyncDelay += delta
}

// LagExceptLog is like Lag, but spares the Raft log, as if that had a device of its own.
func (d *Disk) LagExceptLog(delta time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.syncDelay += delta
}

// random returns the next random number in [0, 1). The caller must hold d.mu.
func (d *Disk) random() float64 {
	d.randCount++
	return draw.Unit(draw.Mix(d.seed, d.randCount)) // Mix hashes the seed and the counter, and Unit scales the hash to [0, 1).
}

// Cut simulates a power cut. The directory reverts to its state at a random moment since the last SyncDir. In each
// file, the unsynced changes are undone, and then each is independently lost, torn, zeroed or applied in full.
func (d *Disk) Cut() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.powerCuts++
	if kept := int(d.random() * float64(len(d.dirSnapshots)+1)); kept < len(d.dirSnapshots) {
		d.files = d.dirSnapshots[kept] // directory changes reach the disk in order
	}
	d.dirSnapshots = nil
	for _, path := range slices.Sorted(maps.Keys(d.files)) {
		f := d.files[path]
		dirty := f.dirty
		for _, c := range slices.Backward(dirty) {
			f.undo(&c)
		}
		f.dirty = nil
		for _, c := range dirty {
			switch int(d.random() * 4) {
			case 0: // lost
				continue
			case 1: // torn
				c.bytes = c.bytes[:int(d.random()*float64(len(c.bytes)))]
			case 2: // the file grows, but the data is zero
				clear(c.bytes)
			}
			f.apply(&c)
		}
	}
}

// apply makes a change to the file. Any gap that it leaves is filled with zeros.
func (f *inode) apply(c *fileChange) {
	end := c.offset + int64(len(c.bytes))
	if size := int64(len(f.data)); size < end {
		f.data = append(f.data, make([]byte, end-size)...)
	}
	copy(f.data[c.offset:], c.bytes)
	if c.truncate {
		f.data = f.data[:c.offset]
	}
}

// undo reverts c, which must be the last change applied.
func (f *inode) undo(c *fileChange) {
	if c.truncate && c.offset < c.oldSize {
		f.data = append(f.data, c.oldBytes...)
		return
	}
	copy(f.data[c.offset:], c.oldBytes)
	f.data = f.data[:c.oldSize]
}

// Mount is the access of one node process to a Disk, and implements diskio.Disk. End revokes it, so that the remaining
// goroutines of a dead node cannot write.
type Mount struct {
	disk             *Disk
	powerCutsAtMount int  // disk.powerCuts at the time of mounting; a higher count means that this node has lost power
	revoked          bool // protected by disk.mu
	// tornRaftLog serves Mount.Commit and Mount.Unmount in torn_log.go. The node's Raft log is a real file outside the Disk,
	// so those methods simulate a power cut for it: Commit stores here a copy of the log with a half-written transaction, and
	// Unmount replaces the file with that copy. It is nil until the node first writes to the log after a power cut.
	tornRaftLog *tornLog
}

// diskFile is an open file on a Disk. It implements diskio.File.
type diskFile struct {
	mount *Mount
	path  string
	inode *inode
}

// Mount returns a new access to the disk, for a node that is starting.
func (d *Disk) Mount() *Mount {
	d.mu.Lock()
	defer d.mu.Unlock()
	return &Mount{disk: d, powerCutsAtMount: d.powerCuts}
}

// End revokes the access of a dead node. That also frees its file locks, because Lock ignores those of a revoked mount.
func (m *Mount) End() {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	m.revoked = true
}

// syncPollInterval is how often a slow sync checks whether the disk is fast again or its node has died.
const syncPollInterval = 50 * time.Millisecond

// AwaitSync blocks for as long as a sync takes on this disk, or until the mount is revoked.
func (m *Mount) AwaitSync() { m.awaitDelay(&m.disk.syncDelay) }

// AwaitLogWrite blocks for the two syncs of a transaction on the Raft log: bbolt syncs its data, and then its meta page.
func (m *Mount) AwaitLogWrite() {
	m.AwaitLogSync()
	m.AwaitLogSync()
}

// AwaitLogSync is like AwaitSync, for a file of the Raft log.
func (m *Mount) AwaitLogSync() { m.awaitDelay(&m.disk.logSyncDelay) }

// awaitDelay blocks for the time in delay, which is a field of the disk and may change meanwhile.
func (m *Mount) awaitDelay(delay *time.Duration) {
	for start := time.Now(); ; {
		m.disk.mu.Lock()
		remaining := *delay - time.Since(start)
		revoked := m.revoked
		m.disk.mu.Unlock()
		if remaining <= 0 || revoked {
			return
		}
		time.Sleep(min(remaining, syncPollInterval))
	}
}

// checkNotRevoked returns an I/O error for the operation if End has revoked the mount. The caller must hold disk.mu.
func (m *Mount) checkNotRevoked(op, path string) error {
	if m.revoked {
		return &fs.PathError{Op: op, Path: path, Err: syscall.EIO}
	}
	return nil
}

// snapshotDir saves the directory before a change, so that a power cut can revert to it. The caller must hold disk.mu.
func (m *Mount) snapshotDir() {
	m.disk.dirSnapshots = append(m.disk.dirSnapshots, maps.Clone(m.disk.files))
}

// Open opens the file at path, and creates it if necessary.
func (m *Mount) Open(path string) (diskio.File, error) {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	if err := m.checkNotRevoked("open", path); err != nil {
		return nil, err
	}
	f := m.disk.files[path]
	if f == nil {
		f = new(inode)
		m.snapshotDir()
		m.disk.files[path] = f
	}
	return &diskFile{m, path, f}, nil
}

func (m *Mount) Rename(from, to string) error {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	if err := m.checkNotRevoked("rename", from); err != nil {
		return err
	}
	f := m.disk.files[from]
	if f == nil {
		return &fs.PathError{Op: "rename", Path: from, Err: fs.ErrNotExist}
	}
	m.snapshotDir()
	delete(m.disk.files, from)
	m.disk.files[to] = f
	return nil
}

func (m *Mount) Remove(path string) error {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	if err := m.checkNotRevoked("remove", path); err != nil {
		return err
	}
	if m.disk.files[path] == nil {
		return &fs.PathError{Op: "remove", Path: path, Err: fs.ErrNotExist}
	}
	m.snapshotDir()
	delete(m.disk.files, path)
	return nil
}

// SyncDir makes all creations, renames and removals durable. The disk has a single directory, so dir serves only for
// the error message.
func (m *Mount) SyncDir(dir string) error {
	m.AwaitSync()
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	if err := m.checkNotRevoked("sync", dir); err != nil {
		return err
	}
	if !m.disk.NoSync {
		m.disk.dirSnapshots = nil
	}
	return nil
}

func (f *diskFile) Size() (int64, error) {
	f.mount.disk.mu.Lock()
	defer f.mount.disk.mu.Unlock()
	return int64(len(f.inode.data)), f.mount.checkNotRevoked("stat", f.path)
}

func (f *diskFile) ReadAt(p []byte, off int64) (int, error) {
	f.mount.disk.mu.Lock()
	defer f.mount.disk.mu.Unlock()
	if err := f.mount.checkNotRevoked("read", f.path); err != nil {
		return 0, err
	}
	n := copy(p, f.inode.data[min(off, int64(len(f.inode.data))):])
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// WriteAt writes p at off. If the disk is full and the write would grow the file, it writes half of p and fails.
func (f *diskFile) WriteAt(p []byte, off int64) (int, error) {
	f.mount.disk.mu.Lock()
	defer f.mount.disk.mu.Unlock()
	if err := f.mount.checkNotRevoked("write", f.path); err != nil {
		return 0, err
	}
	size := int64(len(f.inode.data))
	var err error
	if f.mount.disk.diskFullFaults.Load() > 0 && off+int64(len(p)) > size {
		p, err = p[:len(p)/2], &fs.PathError{Op: "write", Path: f.path, Err: syscall.ENOSPC}
	}
	old := f.inode.data[min(off, size):min(off+int64(len(p)), size)]
	f.applyUnsynced(fileChange{offset: off, bytes: slices.Clone(p), oldSize: size, oldBytes: slices.Clone(old)})
	return len(p), err
}

func (f *diskFile) Truncate(size int64) error {
	f.mount.disk.mu.Lock()
	defer f.mount.disk.mu.Unlock()
	if err := f.mount.checkNotRevoked("truncate", f.path); err != nil {
		return err
	}
	oldSize := int64(len(f.inode.data))
	if size != oldSize {
		f.applyUnsynced(fileChange{offset: size, truncate: true, oldSize: oldSize, oldBytes: slices.Clone(f.inode.data[min(size, oldSize):])})
	}
	return nil
}

// applyUnsynced applies a change and logs it as not yet synced. The caller must hold the disk's mu.
func (f *diskFile) applyUnsynced(c fileChange) {
	f.inode.dirty = append(f.inode.dirty, c)
	f.inode.apply(&c)
}

func (f *diskFile) Sync() error {
	f.mount.AwaitSync()
	f.mount.disk.mu.Lock()
	defer f.mount.disk.mu.Unlock()
	if err := f.mount.checkNotRevoked("sync", f.path); err != nil {
		return err
	}
	if !f.mount.disk.NoSync {
		f.inode.dirty = nil
	}
	return nil
}

// Lock takes an exclusive lock on the file. It fails if another open file of a running node holds the lock.
func (f *diskFile) Lock() error {
	f.mount.disk.mu.Lock()
	defer f.mount.disk.mu.Unlock()
	if o := f.inode.lockHolder; o != nil && o != f && !o.mount.revoked {
		return &diskio.LockedError{Path: f.path}
	}
	f.inode.lockHolder = f
	return f.mount.checkNotRevoked("lock", f.path)
}

// Named reports whether the path under which the file was opened still refers to it.
func (f *diskFile) Named() bool {
	f.mount.disk.mu.Lock()
	defer f.mount.disk.mu.Unlock()
	return f.mount.disk.files[f.path] == f.inode
}

func (f *diskFile) Close() error {
	f.mount.disk.mu.Lock()
	defer f.mount.disk.mu.Unlock()
	if f.inode.lockHolder == f {
		f.inode.lockHolder = nil
	}
	return nil
}
