package perrecord

import (
	"bytes"
	"errors"
	"os"
	"syscall"
	"testing"

	"weir/stream"
)

// A subdirectory of the sink is on another file system, and contains a temporary file that a killed sink left behind.
func TestDirectoryAcrossFileSystems(t *testing.T) {
	other, err := os.MkdirTemp("/dev/shm", "weir")
	if err != nil {
		t.Skip(err)
	}
	defer os.RemoveAll(other)
	s, path := openTestDirectory(t, "{dir}/{name}", new(bytes.Buffer))
	if err := errors.Join(os.Symlink(other, path+"/far"), os.WriteFile(path+"/left", nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	if os.Rename(path+"/left", other+"/left") == nil {
		t.Skip("both directories are on one file system")
	}
	if err := os.WriteFile(other+"/"+tempFilePrefix+"left", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := s.Write(t.Context(), []stream.Record{fileRecord("far", "a", "1"), fileRecord("far", "bb", "2")}, stream.Seen{}); err != nil {
		t.Fatal(err)
	}
	entries, _ := os.ReadDir(other)
	if got, err := os.ReadFile(other + "/bb"); string(got) != "2" || len(entries) != 2 {
		t.Errorf("the file has %q, %v; the directory has %v", got, err, entries)
	}
}

func TestOutputGetsGroupOfItsDirectory(t *testing.T) {
	const group = 4321
	s, path := openTestDirectory(t, "{dir}/{name}", new(bytes.Buffer))
	dir := path + "/team"
	if err := errors.Join(os.Mkdir(dir, 0o770), os.Chown(dir, -1, group), os.Chmod(dir, 0o770|os.ModeSetgid)); err != nil {
		t.Skip(err)
	}
	var stat syscall.Stat_t
	err := errors.Join(s.Write(t.Context(), []stream.Record{fileRecord("team", "a", "1")}, stream.Seen{}), syscall.Stat(dir+"/a", &stat))
	if err != nil || stat.Gid != group {
		t.Errorf("got the group %d and %v, want %d", stat.Gid, err, group)
	}
}
