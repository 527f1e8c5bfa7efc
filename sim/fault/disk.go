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

	"weir/node/sink"
	"weir/sim/draw"
)

// Disk holds the files of a machine's sinks. It outlives the nodes of the machine. After a power cut any part
// of what was not synced may be there: some writes, half a write, later writes without earlier ones, a size
// without the bytes. It is safe for concurrent use.
type Disk struct {
	NoSync bool // Sync does nothing: a planted bug, which the checks must find

	seed  uint64
	fills atomic.Int64 // faults that leave no room

	mu    sync.Mutex
	names map[string]*inode   // as programs see them
	past  []map[string]*inode // the names before each change since the last SyncDir
	lag   time.Duration       // of each sync
	draws uint64              // random numbers drawn so far
	cuts  int                 // of the power, so far
}

// inode is the bytes of a file.
type inode struct {
	data  []byte   // as programs see them
	dirty []change // since the last Sync
	owner *diskFile
}

// change is one write to a file, or a change of its size.
type change struct {
	at       int64
	bytes    []byte
	truncate bool   // to at
	size     int64  // of the file before
	before   []byte // the bytes that it replaces
}

func NewDisk(seed uint64) *Disk {
	return &Disk{seed: seed, names: make(map[string]*inode)}
}

// Fill adds to the number of faults that leave no room.
func (d *Disk) Fill(by int) { d.fills.Add(int64(by)) }

// Lag adds to the time that a sync takes. This also affects the syncs that have begun.
func (d *Disk) Lag(by time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lag += by
}

// draw returns the next random number from [0, 1).
func (d *Disk) draw() float64 {
	d.draws++
	return draw.Unit(draw.Mix(d.seed, d.draws))
}

// Cut cuts the power.
func (d *Disk) Cut() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cuts++
	if kept := int(d.draw() * float64(len(d.past)+1)); kept < len(d.past) {
		d.names = d.past[kept] // the disk keeps the order of changes of names
	}
	d.past = nil
	for _, path := range slices.Sorted(maps.Keys(d.names)) {
		f := d.names[path]
		dirty := f.dirty
		for _, c := range slices.Backward(dirty) {
			f.undo(&c)
		}
		f.dirty = nil
		for _, c := range dirty {
			switch int(d.draw() * 4) {
			case 0: // lost
				continue
			case 1: // torn
				c.bytes = c.bytes[:int(d.draw()*float64(len(c.bytes)))]
			case 2: // the size without the bytes
				clear(c.bytes)
			}
			f.do(&c)
		}
	}
}

// do makes a change. Bytes that nobody wrote are zero.
func (f *inode) do(c *change) {
	end := c.at + int64(len(c.bytes))
	if have := int64(len(f.data)); have < end {
		f.data = append(f.data, make([]byte, end-have)...)
	}
	copy(f.data[c.at:], c.bytes)
	if c.truncate {
		f.data = f.data[:c.at]
	}
}

// undo undoes the last change.
func (f *inode) undo(c *change) {
	if c.truncate && c.at < c.size {
		f.data = append(f.data, c.before...)
		return
	}
	copy(f.data[c.at:], c.before)
	f.data = f.data[:c.size]
}

// Mount is the access of one run of a node to a disk. End closes it, so that a dead node writes nothing.
type Mount struct {
	d    *Disk
	cuts int      // of the disk, when it was mounted
	gone bool     // guarded by the disk's mu
	torn *tornLog // set by Commit; nil = no write met a power cut
}

// diskFile is an open file.
type diskFile struct {
	m    *Mount
	path string
	f    *inode
}

func (d *Disk) Mount() *Mount {
	d.mu.Lock()
	defer d.mu.Unlock()
	return &Mount{d: d, cuts: d.cuts}
}

// End ends the access of a dead node and releases its locks.
func (m *Mount) End() {
	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	m.gone = true
}

// lagStep is how soon a slow sync notices that its disk is fast again, or that its node is dead.
const lagStep = 50 * time.Millisecond

// AwaitSync takes as long as a sync does.
func (m *Mount) AwaitSync() {
	for start := time.Now(); ; {
		m.d.mu.Lock()
		left := m.d.lag - time.Since(start)
		gone := m.gone
		m.d.mu.Unlock()
		if left <= 0 || gone {
			return
		}
		time.Sleep(min(left, lagStep))
	}
}

// fails returns the error of an operation of a dead node, or nil if the node lives.
func (m *Mount) fails(op, path string) error {
	if m.gone {
		return &fs.PathError{Op: op, Path: path, Err: syscall.EIO}
	}
	return nil
}

// renaming notes the names before they change.
func (m *Mount) renaming() { m.d.past = append(m.d.past, maps.Clone(m.d.names)) }

func (m *Mount) Open(path string) (sink.File, error) {
	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	if err := m.fails("open", path); err != nil {
		return nil, err
	}
	f := m.d.names[path]
	if f == nil {
		f = new(inode)
		m.renaming()
		m.d.names[path] = f
	}
	return &diskFile{m, path, f}, nil
}

func (m *Mount) Rename(from, to string) error {
	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	if err := m.fails("rename", from); err != nil {
		return err
	}
	f := m.d.names[from]
	if f == nil {
		return &fs.PathError{Op: "rename", Path: from, Err: fs.ErrNotExist}
	}
	m.renaming()
	delete(m.d.names, from)
	m.d.names[to] = f
	return nil
}

func (m *Mount) Remove(path string) error {
	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	if err := m.fails("remove", path); err != nil {
		return err
	}
	if m.d.names[path] == nil {
		return &fs.PathError{Op: "remove", Path: path, Err: fs.ErrNotExist}
	}
	m.renaming()
	delete(m.d.names, path)
	return nil
}

func (m *Mount) SyncDir(dir string) error {
	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	if err := m.fails("sync", dir); err != nil {
		return err
	}
	if !m.d.NoSync {
		m.d.past = nil
	}
	return nil
}

func (f *diskFile) Size() (int64, error) {
	f.m.d.mu.Lock()
	defer f.m.d.mu.Unlock()
	return int64(len(f.f.data)), f.m.fails("stat", f.path)
}

func (f *diskFile) ReadAt(p []byte, at int64) (int, error) {
	f.m.d.mu.Lock()
	defer f.m.d.mu.Unlock()
	if err := f.m.fails("read", f.path); err != nil {
		return 0, err
	}
	n := copy(p, f.f.data[min(at, int64(len(f.f.data))):])
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// WriteAt writes half of p if the disk is full.
func (f *diskFile) WriteAt(p []byte, at int64) (int, error) {
	f.m.d.mu.Lock()
	defer f.m.d.mu.Unlock()
	if err := f.m.fails("write", f.path); err != nil {
		return 0, err
	}
	size := int64(len(f.f.data))
	var err error
	if f.m.d.fills.Load() > 0 && at+int64(len(p)) > size {
		p, err = p[:len(p)/2], &fs.PathError{Op: "write", Path: f.path, Err: syscall.ENOSPC}
	}
	gone := f.f.data[min(at, size):min(at+int64(len(p)), size)]
	f.change(change{at: at, bytes: slices.Clone(p), size: size, before: slices.Clone(gone)})
	return len(p), err
}

func (f *diskFile) Truncate(size int64) error {
	f.m.d.mu.Lock()
	defer f.m.d.mu.Unlock()
	if err := f.m.fails("truncate", f.path); err != nil {
		return err
	}
	have := int64(len(f.f.data))
	if size != have {
		f.change(change{at: size, truncate: true, size: have, before: slices.Clone(f.f.data[min(size, have):])})
	}
	return nil
}

func (f *diskFile) change(c change) {
	f.f.dirty = append(f.f.dirty, c)
	f.f.do(&c)
}

func (f *diskFile) Sync() error {
	f.m.AwaitSync()
	f.m.d.mu.Lock()
	defer f.m.d.mu.Unlock()
	if err := f.m.fails("sync", f.path); err != nil {
		return err
	}
	if !f.m.d.NoSync {
		f.f.dirty = nil
	}
	return nil
}

func (f *diskFile) Lock() error {
	f.m.d.mu.Lock()
	defer f.m.d.mu.Unlock()
	if o := f.f.owner; o != nil && o != f && !o.m.gone {
		return &sink.LockedError{Path: f.path}
	}
	f.f.owner = f
	return f.m.fails("lock", f.path)
}

func (f *diskFile) Named() bool {
	f.m.d.mu.Lock()
	defer f.m.d.mu.Unlock()
	return f.m.d.names[f.path] == f.f
}

func (f *diskFile) Close() error {
	f.m.d.mu.Lock()
	defer f.m.d.mu.Unlock()
	if f.f.owner == f {
		f.f.owner = nil
	}
	return nil
}
