package write

import (
	"context"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"weir/internal/connector/file/diskio"
	"weir/internal/failure/health"
	"weir/stream"
)

// hookedDisk calls before with the name and the path of each sync, truncate and rename. If before returns an error, the
// operation fails.
type hookedDisk struct {
	diskio.OS
	before func(op, path string) error
}

type hookedFile struct {
	diskio.File
	disk *hookedDisk
	path string
}

func noFaults(string, string) error { return nil }

func (d *hookedDisk) Open(path string) (diskio.File, error) {
	f, err := d.OS.Open(path)
	return hookedFile{f, d, path}, err
}

func (d *hookedDisk) Rename(from, to string) error {
	if err := d.before("rename", to); err != nil {
		return err
	}
	return d.OS.Rename(from, to)
}

func (f hookedFile) Sync() error { return f.disk.before("sync", f.path) }

func (f hookedFile) Truncate(size int64) error {
	if err := f.disk.before("truncate", f.path); err != nil {
		return err
	}
	return f.File.Truncate(size)
}

// openHookedSink returns a sink that has already written "a". If size is positive, the sink rotates at that size.
func openHookedSink(t *testing.T, dir string, size int64) (s stream.Sink, disk *hookedDisk) {
	t.Helper()
	disk = &hookedDisk{diskio.OS{SkipSync: true}, noFaults}
	var err error
	if size == 0 {
		s, err = OpenFile(FileConfig{Path: filepath.Join(dir, "out.txt"), Disk: disk})
	} else {
		s, err = OpenSeries(SeriesConfig{Path: filepath.Join(dir, "out{n}.txt"), Size: size, disk: disk})
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	if err := s.Write(t.Context(), makeRecords("a"), stream.Seen{}); err != nil {
		t.Fatal(err)
	}
	return s, disk
}

func TestAbandonedWriteIsRolledBackUnlessCommitted(t *testing.T) {
	for name, tc := range map[string]struct {
		size int64
		op   string
		err  error
		want string
	}{
		"a file":                       {0, "sync", nil, "a\nc\n"},
		"within a file of a series":    {100, "sync", nil, "a\nc\n"},
		"across files":                 {4, "sync", nil, "a\nc\n"},
		"committed, and not published": {4, "rename", syscall.ENOSPC, "a\nb\nb\nc\n"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			s, disk := openHookedSink(t, dir, tc.size)
			ctx, cancel := context.WithCancelCause(t.Context())
			defer cancel(nil)
			disk.before = func(op, path string) error {
				if op != tc.op || !strings.HasPrefix(filepath.Base(path), "out") {
					return nil
				}
				cancel(health.ErrAbandoned)
				return tc.err
			}
			if s.Write(ctx, makeRecords("b", "b"), stream.Seen{}) == nil {
				t.Error("the abandoned write has succeeded")
			}
			disk.before = noFaults
			err := s.Write(t.Context(), makeRecords("c"), stream.Seen{})
			got := ""
			for _, named := range readNamedFiles(t, dir, "out*") {
				_, text, _ := strings.Cut(named, " ")
				got += text
			}
			if err != nil || got != tc.want {
				t.Errorf("got %q, want %q: %v", got, tc.want, err)
			}
		})
	}
}

// A disk error lets another node take over, unless the write could not be rolled back and has left torn output.
func TestFailedRollbackPreventsFailover(t *testing.T) {
	for _, torn := range []bool{false, true} {
		s, disk := openHookedSink(t, t.TempDir(), 0)
		disk.before = func(op, _ string) error {
			if op == "sync" || torn {
				return syscall.EIO
			}
			return nil
		}
		if err := s.Write(t.Context(), makeRecords("b"), stream.Seen{}); stream.ExitCode(err) != 74 || health.IsLocal(err) == torn {
			t.Errorf("torn %v, local %v: %v", torn, health.IsLocal(err), err)
		}
	}
}
