package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"weir/internal/failure/health"
)

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func batchOf(key, value string) *Batch {
	var b Batch
	b.Set([]byte(key), []byte(value))
	return &b
}

func dumpRange(s Store, from, to string) (text string) {
	check(s.Scan([]byte(from), []byte(to), func(key, value []byte) bool {
		text += fmt.Sprintf("%s=%s ", key, value)
		return true
	}))
	return text
}

// TestStoresMatchMapModel compares adjacent stores of one DB with maps, across flushes, removals and power
// failures. It runs several synctest bubbles, because Pebble's pools outlive each one.
func TestStoresMatchMapModel(t *testing.T) {
	for seed := range uint64(3) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			keys := []string{"", "\x00", "a", "a\x00", "ab", "b", "\xff", "\xff\xff"}
			key := func() string { return keys[rng.IntN(len(keys))] }
			fs := vfs.NewCrashableMem()
			db := must(OpenDB(Config{Dir: "d/e", FS: fs}))
			defer func() { check(db.Close()) }()
			models := []map[string]string{{}, {}, {}}
			for step := range 400 {
				n := rng.IntN(len(models))
				name, model := fmt.Sprint(n), models[n]
				l := must(db.Store(name))
				from, to := key(), key()
				within := func(k, _ string) bool { return k >= from && (to == "" || k < to) }
				var want string
				for _, k := range slices.Sorted(maps.Keys(model)) {
					if within(k, "") {
						want += k + "=" + model[k] + " "
					}
				}
				if got := dumpRange(l, from, to); got != want {
					t.Fatalf("step %d: from %q to %q: got %q, want %q", step, from, to, got, want)
				}
				for range 6 {
					k := key()
					if value, found, err := l.Get([]byte(k)); err != nil || string(value) != model[k] || found != (model[k] != "") {
						t.Fatalf("step %d: %q is %q, %v, %v; want %q", step, k, value, found, err, model[k])
					}
				}
				var b Batch
				switch rng.IntN(30) {
				case 0:
					fs = fs.CrashClone(vfs.CrashCloneCfg{})
					check(db.Close())
					db = must(OpenDB(Config{Dir: "d/e", FS: fs}))
					if must(db.Store(name)).ID() != l.ID() {
						t.Fatal("a power cut has changed the ID")
					}
				case 1:
					check(db.Remove(name))
					clear(model)
					if slices.Contains(db.Names(), name) || must(db.Store(name)).ID() == l.ID() {
						t.Fatal("a removed store is back")
					}
				case 2, 3:
					check(db.engine.Flush())
				case 4, 5, 6:
					b.DeleteRange([]byte(from), []byte(to))
					maps.DeleteFunc(model, within)
				default:
					b.Delete([]byte(to))
					delete(model, to)
					model[from] = fmt.Sprint(step)
					b.Set([]byte(from), []byte(model[from]))
				}
				check(l.Commit(t.Context(), &b))
			}
		})
	}
}

func TestPinnedViewAndStagingAreHiddenFromReads(t *testing.T) {
	l := OpenInMemory()
	defer l.Close()
	expect := func(want string) {
		t.Helper()
		if got := dumpRange(l, "", ""); got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
	check(l.PinView())
	check(l.Write(t.Context(), batchOf("a", "1"), ReplicaMeta{}))
	expect("")
	l.UnpinView()
	check(l.WriteStaging(t.Context(), batchOf("b", "2")))
	check(l.ClearStaging(t.Context()))
	check(l.WriteStaging(t.Context(), batchOf("c", "3")))
	expect("a=1 ")
	check(l.PromoteStaging(t.Context(), ReplicaMeta{}))
	expect("c=3 ")
}

func TestTemporaryDBIsRemovedOnClose(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	l := must(Open(""))
	check(l.Commit(t.Context(), batchOf("a", "1")))
	check(l.Close())
	if left := must(os.ReadDir(dir)); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
	if _, _, err := l.Get(nil); !errors.Is(err, ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
}

func TestDeletedRangesAreFreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := OpenInMemory()
		defer l.Close()
		for i := range 40 {
			check(l.Commit(t.Context(), batchOf(fmt.Sprint(i), strings.Repeat("x", 100_000))))
		}
		check(l.db.engine.Flush())
		before := diskUsage(l)
		check(l.Commit(t.Context(), deleteAll(0).batch))
		time.Sleep(2 * rangeDeleteFlushDelay) // virtual time
		if after := diskUsage(l); before < 1<<20 || after > 10_000 {
			t.Errorf("%d bytes before, and %d after", before, after)
		}
	})
}

// openFaultyStore returns a store and an errno. While the errno is not 0, file writes fail with it.
func openFaultyStore() (*Local, *atomic.Uintptr) {
	errno := new(atomic.Uintptr)
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if n := errno.Load(); n != 0 && op.Kind == errorfs.OpFileWrite {
			return syscall.Errno(n)
		}
		return nil
	}))
	return must(openSingleStore(Config{Dir: "d", FS: fs})), errno
}

func TestCommitWaitsWhileDiskIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, errno := openFaultyStore()
		defer l.Close()
		errno.Store(uintptr(syscall.ENOSPC))
		done := make(chan error)
		go func() { done <- l.Commit(t.Context(), batchOf("a", "1")) }()
		time.Sleep(time.Minute) // virtual time
		before := dumpRange(l, "", "")
		errno.Store(0)
		check(<-done)
		if after := dumpRange(l, "", ""); before != "" || after != "a=1 " {
			t.Errorf("%q while the disk is full, and %q after", before, after)
		}
	})
}

// With Config.Until, a write keeps waiting for the disk after its context is canceled, and so do Store and Remove.
// The DB reports the disk's status, which clears when the disk recovers.
func TestDiskStatusIsReportedAndClears(t *testing.T) {
	for _, status := range []DiskStatus{DiskFull, DiskHung} {
		synctest.Test(t, func(t *testing.T) {
			var unhealthy atomic.Bool
			fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
				for unhealthy.Load() && op.Kind == errorfs.OpFileWrite {
					if status == DiskFull {
						return syscall.ENOSPC
					}
					time.Sleep(time.Second) // virtual time
				}
				return nil
			}))
			reported := make(chan DiskStatus, 100) // large enough never to block
			db := must(OpenDB(Config{Dir: "d", FS: fs, Until: t.Context().Done(), Troubled: func(now DiskStatus) { reported <- now }}))
			defer func() { check(db.Close()) }()
			l := must(db.Store("a"))
			canceled, cancel := context.WithCancel(t.Context())
			cancel()
			calls := map[string]func() error{
				"Commit": func() error { return l.Commit(canceled, batchOf("a", "1")) },
				"Store": func() error {
					_, err := db.Store("b")
					return err
				},
				"Remove": func() error { return db.Remove("b") },
				"CheckRoom": func() error {
					l.CheckRoom()
					return nil
				},
			}
			for _, name := range []string{"Commit", "Store", "Remove", "CheckRoom"} {
				unhealthy.Store(true)
				done := make(chan error, 1)
				go func() { done <- calls[name]() }()
				during := <-reported
				time.Sleep(time.Minute) // virtual time
				unhealthy.Store(false)
				after := <-reported
				err := <-done
				if during != status || after != "" || err != nil {
					t.Errorf("%s: got %q, then %q and %v; want %q, then none", name, during, after, err, status)
				}
			}
		})
	}
}

func TestFailedDiskIsAnError(t *testing.T) {
	for _, cause := range []syscall.Errno{syscall.EIO, syscall.ENOSPC} {
		l, errno := openFaultyStore()
		errno.Store(uintptr(cause))
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		commit := l.Commit(ctx, batchOf("a", "1"))
		_, _, get := l.Get([]byte("a"))
		for _, err := range []error{commit, get, l.Close()} {
			if !errors.Is(err, cause) || !health.IsLocal(err) {
				t.Errorf("got %v, want %v", err, cause)
			}
		}
	}
}

func TestCorruptionIsAnError(t *testing.T) {
	dir := t.TempDir()
	l := must(Open(dir))
	check(l.Commit(t.Context(), batchOf("a", "precious")))
	check(l.db.engine.Flush())
	check(l.Close())
	for _, path := range must(filepath.Glob(filepath.Join(dir, "*.sst"))) {
		check(os.WriteFile(path, bytes.ReplaceAll(must(os.ReadFile(path)), []byte("precious"), []byte("specious")), 0o600))
	}
	l, err := Open(dir)
	if err == nil {
		defer l.Close()
		_, _, err = l.Get([]byte("a"))
	}
	if err == nil || !strings.Contains(err.Error(), "is lost or damaged") {
		t.Errorf("got %v", err)
	}
}

func TestPrefixEnd(t *testing.T) {
	for prefix, want := range map[string]string{"": "", "\xff": "", "a": "b", "a\xff": "b", "ab": "ac"} {
		if got := PrefixEnd([]byte(prefix)); string(got) != want {
			t.Errorf("%q: got %q, want %q", prefix, got, want)
		}
	}
}

func FuzzParseBatch(f *testing.F) {
	f.Add(batchOf("a", "1").Bytes())
	f.Add([]byte("\x03\x01b\x01a"))
	f.Add([]byte("\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"))
	l := OpenInMemory()
	defer l.Close()
	f.Fuzz(func(t *testing.T, data []byte) {
		if b, err := ParseBatch(data); err == nil {
			check(l.Commit(t.Context(), b))
		}
	})
}

// diskUsage estimates how many bytes l takes on disk, not counting its latest commits.
func diskUsage(l *Local) uint64 {
	return must(l.db.engine.(pebbleEngine).EstimateDiskUsage(l.currentHeader().Space.bounds(nil, nil)))
}
