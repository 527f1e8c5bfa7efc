package fault

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"syscall"
	"testing"

	"weir/internal/connector/file/diskio"
)

// openWithInode opens a file and returns it with its inode.
func openWithInode(t *testing.T, m *Mount, path string) (diskio.File, *inode) {
	t.Helper()
	f, err := m.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	return f, f.(*diskFile).inode
}

// A power cut does not change synced bytes. All changes since the last Sync can be undone and reapplied.
func TestDiskKeepsWhatIsSynced(t *testing.T) {
	torn := 0
	for seed := range uint64(500) {
		r := rand.New(rand.NewPCG(seed, 1))
		d := NewDisk(seed)
		m := d.Mount()
		f, ino := openWithInode(t, m, "/f")
		if err := m.SyncDir("/"); err != nil {
			t.Fatal(err)
		}
		var durable []byte
		for range r.IntN(30) {
			size, _ := f.Size()
			switch r.IntN(4) {
			case 0:
				_ = f.Truncate(r.Int64N(size + 10))
			case 1:
				_ = f.Sync()
				durable = bytes.Clone(ino.data)
			default:
				b := bytes.Repeat([]byte{byte(1 + r.IntN(255))}, 1+r.IntN(20))
				if n, err := f.WriteAt(b, r.Int64N(size+10)); n != len(b) || err != nil {
					t.Fatal(n, err)
				}
			}
		}
		clean := len(ino.dirty) == 0
		visible := bytes.Clone(ino.data)
		for i := range ino.dirty {
			ino.undo(&ino.dirty[len(ino.dirty)-1-i])
		}
		if !bytes.Equal(ino.data, durable) {
			t.Fatalf("seed %d: %q after all changes were undone, want %q", seed, ino.data, durable)
		}
		for i := range ino.dirty {
			ino.apply(&ino.dirty[i])
		}
		if !bytes.Equal(ino.data, visible) {
			t.Fatalf("seed %d: %q after all changes were done again, want %q", seed, ino.data, visible)
		}
		d.Cut()
		if !bytes.Equal(ino.data, visible) {
			torn++
			if clean {
				t.Fatalf("seed %d: %q after a power cut, though %q was synced", seed, ino.data, visible)
			}
		}
	}
	if torn < 100 {
		t.Errorf("a power cut changed %d files of 500", torn)
	}
}

// With NoSync, a power cut also changes synced bytes.
func TestNoSyncLosesSyncedData(t *testing.T) {
	lost := 0
	for seed := range uint64(100) {
		d := NewDisk(seed)
		d.NoSync = true
		m := d.Mount()
		f, ino := openWithInode(t, m, "/f")
		_, _ = f.WriteAt([]byte("text"), 0)
		if err := errors.Join(f.Sync(), m.SyncDir("/")); err != nil {
			t.Fatal(err)
		}
		if d.Cut(); d.files["/f"] == nil || string(ino.data) != "text" {
			lost++
		}
	}
	if lost < 20 {
		t.Errorf("lost %d times of 100", lost)
	}
}

// After a power cut, the directory is as it was at some moment since the last SyncDir.
func TestPowerCutRevertsUnsyncedRename(t *testing.T) {
	found := make(map[string]int)
	for seed := range uint64(100) {
		d := NewDisk(seed)
		m := d.Mount()
		f, _ := openWithInode(t, m, "/old")
		_, _ = f.WriteAt([]byte("old"), 0)
		_ = errors.Join(f.Sync(), m.SyncDir("/"))
		g, _ := openWithInode(t, m, "/new")
		_, _ = g.WriteAt([]byte("new"), 0)
		if err := errors.Join(g.Sync(), m.Rename("/new", "/old")); err != nil {
			t.Fatal(err)
		}
		if f.Named() {
			t.Error("a file still has the name that another file took")
		}
		d.Cut()
		h, _ := openWithInode(t, d.Mount(), "/old")
		text, _ := io.ReadAll(io.NewSectionReader(h, 0, 100))
		found[string(text)]++
	}
	if found["old"] == 0 || found["new"] == 0 || found["old"]+found["new"] != 100 {
		t.Errorf("found %v", found)
	}
}

// An ended mount cannot write, and loses its locks. A full disk allows overwrites, but no write that grows a file.
func TestEndedMountAndFullDisk(t *testing.T) {
	d := NewDisk(1)
	m := d.Mount()
	f, _ := openWithInode(t, m, "/f")
	if err := f.Lock(); err != nil {
		t.Fatal(err)
	}
	other := d.Mount()
	g, _ := openWithInode(t, other, "/f")
	if _, ok := errors.AsType[*diskio.LockedError](g.Lock()); !ok {
		t.Error("two nodes have the lock")
	}
	m.End()
	if _, err := f.WriteAt([]byte("late"), 0); !errors.Is(err, syscall.EIO) {
		t.Errorf("a dead node writes: %v", err)
	}
	if err := g.Lock(); err != nil {
		t.Errorf("the lock of a dead node: %v", err)
	}
	d.Fill(1)
	if n, err := g.WriteAt([]byte("text"), 0); n != 2 || !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("a full disk takes %d bytes: %v", n, err)
	}
	if n, err := g.WriteAt([]byte("TE"), 0); n != 2 || err != nil {
		t.Errorf("a full disk does not overwrite: %d, %v", n, err)
	}
	d.Fill(-1)
	if n, err := g.WriteAt([]byte("text"), 0); n != 4 || err != nil {
		t.Errorf("a disk with room again takes %d bytes: %v", n, err)
	}
}
