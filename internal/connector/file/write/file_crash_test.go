package write

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/zeebo/xxh3"

	"weir/internal/connector/file/diskio"
	"weir/internal/tier"
	"weir/stream"
	"weir/stream/sinkhandler"
	"weir/stream/wire"
)

// crashDisk is an in-memory Disk that simulates a crash at operation number killAt. Unsynced changes survive a kill of
// the process, but only a random subset of them survives a power failure.
type crashDisk struct {
	rnd    *rand.Rand
	killAt int // 0 means never
	fullAt int // writes fail with ENOSPC from operation fullAt until operation freeAt
	freeAt int

	mu                sync.Mutex // a sink syncs two files concurrently
	ops               int
	files             map[string]*crashInode
	unsyncedDirStates []map[string]*crashInode // earlier versions of files since the last SyncDir
}

type crashInode struct {
	data, synced    []byte
	unsyncedChanges []func([]byte) []byte
}

type crashFile struct {
	disk  *crashDisk
	path  string
	inode *crashInode
}

var errKilled = errors.New("the process was killed")

// countOp counts an operation, and fails once the process has been killed. The caller must hold d.mu.
func (d *crashDisk) countOp() error {
	d.ops++
	if d.killAt > 0 && d.ops >= d.killAt {
		return errKilled
	}
	return nil
}

func (d *crashDisk) isKilled() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.killAt > 0 && d.ops >= d.killAt
}

// losePower simulates a power failure.
func (d *crashDisk) losePower() {
	if i := d.rnd.IntN(len(d.unsyncedDirStates) + 1); i < len(d.unsyncedDirStates) {
		d.files = d.unsyncedDirStates[i]
	}
	d.unsyncedDirStates = nil
	for _, path := range slices.Sorted(maps.Keys(d.files)) {
		f := d.files[path]
		f.data = slices.Clone(f.synced)
		for _, change := range f.unsyncedChanges {
			if d.rnd.IntN(3) > 0 {
				f.data = change(f.data)
			}
		}
		if n := len(f.data) - len(f.synced); n > 0 && d.rnd.IntN(3) == 0 { // The new size was persisted, but not all of the content.
			clear(f.data[len(f.synced)+d.rnd.IntN(n):])
		}
		f.synced, f.unsyncedChanges = slices.Clone(f.data), nil
	}
}

func (d *crashDisk) Open(path string) (diskio.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.countOp(); err != nil {
		return nil, err
	}
	if d.files[path] == nil {
		d.unsyncedDirStates = append(d.unsyncedDirStates, maps.Clone(d.files))
		d.files[path] = new(crashInode)
	}
	return &crashFile{d, path, d.files[path]}, nil
}

func (d *crashDisk) Rename(from, to string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.countOp(); err != nil {
		return err
	}
	d.unsyncedDirStates = append(d.unsyncedDirStates, maps.Clone(d.files))
	d.files[to] = d.files[from]
	delete(d.files, from)
	return nil
}

func (d *crashDisk) Remove(path string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.countOp(); err != nil {
		return err
	}
	d.unsyncedDirStates = append(d.unsyncedDirStates, maps.Clone(d.files))
	delete(d.files, path)
	return nil
}

func (d *crashDisk) SyncDir(string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.countOp(); err != nil {
		return err
	}
	d.unsyncedDirStates = nil
	return nil
}

func (f *crashFile) ReadAt(p []byte, at int64) (int, error) {
	if f.disk.isKilled() {
		return 0, errKilled
	}
	return bytes.NewReader(f.inode.data).ReadAt(p, at)
}

func (f *crashFile) Size() (int64, error) {
	if f.disk.isKilled() {
		return 0, errKilled
	}
	return int64(len(f.inode.data)), nil
}

func (f *crashFile) applyChange(change func([]byte) []byte) {
	f.inode.data = change(f.inode.data)
	f.inode.unsyncedChanges = append(f.inode.unsyncedChanges, change)
}

func (f *crashFile) WriteAt(p []byte, at int64) (int, error) {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	if f.disk.killAt > 0 && f.disk.ops >= f.disk.killAt {
		return 0, errKilled
	}
	err := f.disk.countOp()
	if err == nil && f.disk.ops >= f.disk.fullAt && f.disk.ops < f.disk.freeAt {
		err = syscall.ENOSPC
	}
	if err != nil {
		p = p[:f.disk.rnd.IntN(len(p)+1)]
	}
	p = slices.Clone(p)
	for part := range slices.Chunk(p, max(1, len(p)/2+1)) { // A disk persists the blocks of one write independently.
		off := at
		at += int64(len(part))
		f.applyChange(func(b []byte) []byte {
			if n := off + int64(len(part)) - int64(len(b)); n > 0 {
				b = append(b, make([]byte, n)...)
			}
			copy(b[off:], part)
			return b
		})
	}
	return len(p), err
}

func (f *crashFile) Truncate(size int64) error {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	if err := f.disk.countOp(); err != nil {
		return err
	}
	f.applyChange(func(b []byte) []byte {
		return append(b[:min(size, int64(len(b)))], make([]byte, max(0, size-int64(len(b))))...)
	})
	return nil
}

func (f *crashFile) Sync() error {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	if err := f.disk.countOp(); err != nil {
		return err
	}
	f.inode.synced, f.inode.unsyncedChanges = slices.Clone(f.inode.data), nil
	return nil
}

func (f *crashFile) Lock() error  { return nil }
func (f *crashFile) Named() bool  { return f.disk.files[f.path] == f.inode }
func (f *crashFile) Close() error { return nil }

// fakeUpstream delivers records to a sink, and tracks which of them have been acked.
type fakeUpstream struct {
	rnd        *rand.Rand
	records    []stream.Record // by sequence number
	acked      []bool
	lowWater   uint64 // all records below it are acked
	checkpoint uint64 // the older low-water mark from which the tap resumes after a restart

	open           func(d *crashDisk, boot string) (stream.Sink, error)
	betweenBatches func(d *crashDisk)
}

func newFakeUpstream(rnd *rand.Rand) *fakeUpstream {
	u := &fakeUpstream{rnd: rnd, betweenBatches: func(*crashDisk) {}}
	u.open = func(d *crashDisk, boot string) (stream.Sink, error) {
		s, err := OpenFile(FileConfig{Path: "dir/out", Disk: d, bootID: boot})
		if err == nil {
			s.(*fileSink).journal.minCompactBytes = 100
		}
		return s, err
	}
	for i := range 20 + rnd.IntN(20) {
		body := fmt.Sprintf("line %d %s", i, strings.Repeat("x", rnd.IntN(40)))
		u.records = append(u.records, stream.Record{
			ID:  stream.ID{Source: 1 + uint64(i%2), Gen: 7, Seq: uint64(i), Path: 1, Sum: xxh3.HashString(body)},
			Out: stream.Out{Body: []byte(body)},
		})
	}
	u.acked = make([]bool, len(u.records))
	return u
}

// nextBatch returns a few records of one source. It sometimes includes acked ones, because any record above the tap's
// checkpoint may be redelivered.
func (u *fakeUpstream) nextBatch() (rs []stream.Record) {
	source := 1 + uint64(u.rnd.IntN(2))
	for i := int(u.checkpoint); i < len(u.records) && len(rs) < 5; i++ {
		if r := u.records[i]; r.ID.Source == source && (!u.acked[i] && u.rnd.IntN(4) > 0 || u.rnd.IntN(6) == 0) {
			rs = append(rs, r)
		}
	}
	return rs
}

func (u *fakeUpstream) ack(rs []stream.Record) {
	for _, r := range rs {
		u.acked[r.ID.Seq] = true
	}
	for u.lowWater < uint64(len(u.acked)) && u.acked[u.lowWater] {
		u.lowWater++
	}
}

// runSink simulates one sink process. It returns when all records are acked or the process is killed.
func (u *fakeUpstream) runSink(t *testing.T, d *crashDisk, bootID string, fresh bool) {
	s, err := u.open(d, bootID)
	if err != nil {
		return
	}
	defer func() {
		if err := s.Close(); err != nil && !d.isKilled() && !errors.Is(err, syscall.ENOSPC) {
			t.Error(err)
		}
	}()
	for {
		err = s.(stream.FileSink).Begin(t.Context(), fresh)
		if _, full := stream.RetryAfter(err); !full {
			break
		}
	}
	if err != nil {
		return
	}
	h := sinkhandler.New(sinkhandler.Config{Sink: s})
	for int(u.lowWater) < len(u.records) && !d.isKilled() {
		rs := u.nextBatch()
		if len(rs) == 0 {
			continue
		}
		if !u.deliver(t, h, d, rs) {
			return
		}
		u.ack(rs)
		u.betweenBatches(d)
		if u.rnd.IntN(3) == 0 {
			for source := range uint64(2) {
				h.ForgetBelow(wire.LowWater{Source: 1 + source, Gen: 7, Next: u.lowWater})
			}
		}
	}
}

// deliver passes records to the sink, and returns false if the process was killed. It tolerates a panic in that case,
// because the test has no emitter to receive the nacks.
func (u *fakeUpstream) deliver(t *testing.T, h *sinkhandler.Handler, d *crashDisk, rs []stream.Record) (ok bool) {
	defer func() {
		if p := recover(); p != nil && !d.isKilled() {
			panic(p)
		}
	}()
	if err := h.Handle(t.Context(), &stream.Batch{Records: rs}); err != nil {
		if !d.isKilled() {
			t.Fatal(err)
		}
		return false
	}
	return true
}

// runFileCrashCase runs one scenario, and returns the number of disk operations of the first sink process.
func runFileCrashCase(t *testing.T, seed uint64, killAt int, powerCut bool) (ops int) {
	u := newFakeUpstream(rand.New(rand.NewPCG(seed, 1)))
	d, ops := u.runWithRestarts(t, seed, killAt, powerCut)
	u.checkExactlyOnce(t, d.files["dir/out"].data, fmt.Sprintf("seed %d, killed at %d, power cut %v", seed, killAt, powerCut))
	return ops
}

// runWithRestarts restarts the sink until all records are acked. It returns the disk, and the number of disk operations
// of the first sink process.
func (u *fakeUpstream) runWithRestarts(t *testing.T, seed uint64, killAt int, powerCut bool) (d *crashDisk, ops int) {
	rnd := u.rnd
	d = &crashDisk{rnd: rand.New(rand.NewPCG(seed, uint64(killAt))), files: map[string]*crashInode{}, killAt: killAt}
	if seed%3 == 0 {
		d.fullAt = 5 + rnd.IntN(60)
		d.freeAt = d.fullAt + rnd.IntN(12)
	}
	boot := 1
	u.runSink(t, d, "1", true)
	ops = d.ops
	for restart := range 3 {
		if !d.isKilled() {
			break
		}
		if powerCut {
			boot++
			d.losePower()
		}
		if d.ops, d.killAt = 0, 0; restart < 2 && d.rnd.IntN(2) == 0 {
			d.killAt = 1 + d.rnd.IntN(ops)
		}
		u.checkpoint += uint64(u.rnd.IntN(int(u.lowWater-u.checkpoint) + 1))
		u.runSink(t, d, fmt.Sprint(boot), false)
	}
	if powerCut {
		d.losePower()
	}
	return d, ops
}

// checkExactlyOnce checks that text has each line of each record exactly once, and no other lines.
func (u *fakeUpstream) checkExactlyOnce(t *testing.T, text []byte, name string) {
	t.Helper()
	counts := map[string]int{}
	for line := range strings.Lines(string(text)) {
		counts[line]++
	}
	for _, r := range u.records {
		for line := range strings.Lines(string(r.Body) + "\n") {
			if n := counts[line]; n != 1 {
				t.Fatalf("%s: %q is there %d times\n%s", name, line, n, text)
			}
			delete(counts, line)
		}
	}
	if len(counts) > 0 {
		t.Fatalf("%s: also there: %q", name, slices.Collect(maps.Keys(counts)))
	}
}

// The sink is killed, or loses power, at each disk operation in turn, sometimes on a full disk. After the restarts, the
// file must have each line exactly once.
func TestFileSinkIsExactlyOnceAcrossCrashes(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	tier.Slow(t)
	cases := 0
	synctest.Test(t, func(t *testing.T) { // Skip the retry delays while the disk is full.
		for seed := range tier.Size[uint64](10, 100) {
			ops := runFileCrashCase(t, seed, 0, false)
			for k := 1; k <= ops; k++ {
				runFileCrashCase(t, seed, k, false)
				runFileCrashCase(t, seed, k, true)
				cases += 2
			}
		}
	})
	t.Logf("%d cases", cases)
	if least := tier.Size(500, 10_000); cases < least {
		t.Errorf("%d cases, want %d", cases, least)
	}
}
