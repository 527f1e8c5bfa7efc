package write

import (
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector/file/diskio"
	"weir/stream"
)

// newLargeManifest returns a saved manifest with 256 files, on a simulated disk.
func newLargeManifest(t testing.TB) (*manifest, *crashDisk) {
	d := &crashDisk{files: map[string]*crashInode{}}
	m := &manifest{disk: d, path: "dir/m"}
	m.Files = make(map[uint64]bool)
	for i := range uint64(256) {
		m.Files[i] = true
	}
	if err := m.commit(nil); err != nil {
		t.Fatal(err)
	}
	return m, d
}

// The power fails at each operation of appends and of compactions.
func TestManifestLogHasLastCommitAfterCrash(t *testing.T) {
	for killAt := 1; killAt < 100; killAt++ {
		m, d := newLargeManifest(t)
		d.killAt, d.rnd = d.ops+killAt, rand.New(rand.NewPCG(1, uint64(killAt)))
		filesByCommit := map[int64]map[uint64]bool{1: maps.Clone(m.Files)}
		for err := error(nil); err == nil; {
			for range 100 {
				m.Files[d.rnd.Uint64()] = d.rnd.IntN(2) == 0
			}
			delete(m.Files, uint64(m.Commit))
			filesByCommit[m.Commit+1] = maps.Clone(m.Files)
			err = m.commit(nil)
		}
		d.losePower()
		d.killAt = 0
		got := &manifest{disk: d, path: m.path}
		if err := got.load(); err != nil || got.Commit < m.Commit-1 || !maps.Equal(got.Files, filesByCommit[got.Commit]) {
			t.Fatalf("killed at %d, in commit %d: got commit %d with %d files, and %v", killAt, m.Commit, got.Commit, len(got.Files), err)
		}
	}
}

func TestManifestLogIsCompacted(t *testing.T) {
	m, d := newLargeManifest(t)
	tableBytes := int(m.Log.Bytes)
	for range 500 {
		if err := m.commit([]stream.Seen{{Source: 1, Bytes: []byte("set"), Whole: true}}); err != nil {
			t.Fatal(err)
		}
	}
	for path, f := range d.files {
		if len(f.data) > 3*tableBytes {
			t.Errorf("%s has %d bytes, for tables of %d", path, len(f.data), tableBytes)
		}
	}
}

func FuzzManifestLogDamage(f *testing.F) {
	f.Add(uint16(0), byte(0))
	f.Add(uint16(11), byte(1))
	f.Fuzz(func(t *testing.T, at uint16, flip byte) {
		m, d := newLargeManifest(t)
		log := d.files[m.logPath(m.Log.File)]
		i := int(at) % len(log.data)
		if log.data[i] ^= flip; flip == 0 {
			log.data = log.data[:i]
		}
		if err := m.load(); err == nil || !strings.Contains(err.Error(), "is damaged") {
			t.Errorf("got %v, want damage to be reported", err)
		}
	})
}

func TestLargeListOfWrittenFilesIsRewrittenOnlyIfItHalves(t *testing.T) {
	l := newWrittenFileList(diskio.OS{}, t.TempDir(), "{n}", sinkRemovalInfo{})
	for i, name := range []string{"a", "b", "gone 1", "gone 2"} {
		if i < 2 {
			_ = os.WriteFile(l.dir+"/"+name, nil, 0o600)
		}
		l.compactAtBytes = 1 // as in a new process
		if l.add(name, 0) != nil || l.compactIfDue() != nil {
			t.Fatal("the list cannot be written")
		}
		if files, _ := l.load(); len(files) != []int{1, 2, 3, 2}[i] {
			t.Errorf("after %s, the list has %q", name, slices.Sorted(maps.Keys(files)))
		}
	}
}
