package perrecord

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/connector/file/diskio"
	"weir/internal/tier"
	"weir/stream"
)

// fileRecord returns a record that holds an entire file.
func fileRecord(dir, name, body string) stream.Record {
	r := stream.Record{Out: stream.Out{Body: []byte(body), Header: map[string]string{
		stream.HeaderRecord: stream.RecordFile, "dir": dir, "name": name,
	}}}
	r.ID.Seq = uint64(len(dir + name + body))
	return r
}

// openTestDirectory opens a sink in a directory that does not exist yet.
func openTestDirectory(t *testing.T, name string, log *bytes.Buffer) (s stream.Sink, path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "new", "out")
	s, err := OpenDirectory(DirectoryConfig{Path: path, Name: name, Log: slog.New(slog.NewTextHandler(log, nil))})
	if err != nil {
		t.Fatal(err)
	}
	return s, path
}

func TestDirectoryWritesOneFilePerRecord(t *testing.T) {
	var log bytes.Buffer
	s, path := openTestDirectory(t, "{dir}/{stem}.jpg", &log)
	body := "\xff\x00\n\n"
	rs := []stream.Record{fileRecord(".", "a.b.png", body), fileRecord("x/y", "c", ""), fileRecord(".", ".png", "hidden")}
	for range 2 { // A record may be redelivered.
		if err := s.Write(t.Context(), rs, stream.Seen{}); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]string{"a.b.jpg": body, "x/y/c.jpg": "", ".png.jpg": "hidden"} {
		if got, err := os.ReadFile(filepath.Join(path, name)); err != nil || string(got) != want {
			t.Errorf("%s is %q, %v; want %q", name, got, err, want)
		}
	}
	if log.Len() > 0 {
		t.Errorf("it says %s", &log)
	}
	again := fileRecord(".", "a.b.gif", "other")
	if err := s.Write(t.Context(), []stream.Record{again}, stream.Seen{}); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(log.String(), "records have the same name") || !strings.Contains(log.String(), "a.b.jpg") {
		t.Errorf("of two records with one name it says %q", &log)
	}
}

// Two records of one batch have the same name. The later one must win, even though the first takes longer to write.
func TestDirectoryLastRecordWinsOnSameName(t *testing.T) {
	s, path := openTestDirectory(t, "{name}", new(bytes.Buffer))
	rs := []stream.Record{fileRecord(".", "a", strings.Repeat("old", 1<<20)), fileRecord(".", "a", "new")}
	if err := s.Write(t.Context(), rs, stream.Seen{}); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(filepath.Join(path, "a")); err != nil || string(got) != "new" {
		t.Errorf("the file has %d bytes, %v; want the last record", len(got), err)
	}
}

// With a trailing slash in its path, the sink must still leave the parent directories alone.
func TestDirectoryPathWithTrailingSlash(t *testing.T) {
	tier.NotRoot(t)
	parent := t.TempDir()
	s, err := OpenDirectory(DirectoryConfig{Path: parent + "/out/", Name: "{name}"})
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(parent, 0o300); err != nil {
		t.Fatal(err)
	}
	defer os.Chmod(parent, 0o700)
	if err := s.Write(t.Context(), []stream.Record{fileRecord(".", "a", "body")}, stream.Seen{}); err != nil {
		t.Error(err)
	}
}

// A record with an impossible file name is rejected, with the reason.
func TestDirectoryRejectsInvalidNames(t *testing.T) {
	for _, tc := range []struct{ name, value, want string }{
		{"{name}", "../x", `its file would be outside of the directory: {name} is "../x"`},
		{"{name}", "/x", `its file would be outside of the directory: {name} is "/x"`},
		{"{name}", "", `its file would have no name: {name} is ""`},
		{"{name}", "x/", `its file would have no name: {name} is "x/"`},
		{"{name}", "..", `its file would be outside of the directory: {name} is ".."`},
		{"{name}", "x\x00", `the file name is not allowed: {name} is "x\x00"`},
		{"{name}", ".weir-x", `the file name is not allowed: {name} is ".weir-x"`},
		{"{name}", "there", "invalid file name DIR/there: file exists"},
		{"{name}", "file/x", "invalid file name DIR/file/x: not a directory"},
		{"{name}", strings.Repeat("x", 300), "invalid file name DIR/" + strings.Repeat("x", 300) + ": file name too long"},
		{"{key}", "x", "its file cannot be named {key}: it has no key"},
		{"{header:user}", "x", "its file cannot be named {header:user}: it has no header user"},
	} {
		s, path := openTestDirectory(t, tc.name, new(bytes.Buffer))
		err := os.MkdirAll(filepath.Join(path, "there", "x"), 0o700)
		if err = errors.Join(err, os.WriteFile(filepath.Join(path, "file"), nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		err = s.Write(t.Context(), []stream.Record{fileRecord(".", tc.value, "body")}, stream.Seen{})
		if err == nil || strings.ReplaceAll(err.Error(), path, "DIR") != tc.want || !stream.IsPoison(err) {
			t.Errorf("%s of %q: %v, want a dead letter: %s", tc.name, tc.value, err, tc.want)
		}
		if left, _ := os.ReadDir(path); len(left) != 2 {
			t.Errorf("%s of %q left %v", tc.name, tc.value, left)
		}
	}
}

// The temporary file of a killed sink is removed, while one that another sink has locked is kept.
func TestDirectoryRemovesOnlyStaleTempFiles(t *testing.T) {
	s, path := openTestDirectory(t, "{name}", new(bytes.Buffer))
	stale, inUse := filepath.Join(path, tempFilePrefix+"left"), filepath.Join(path, tempFilePrefix+"written")
	if err := os.WriteFile(stale, []byte("ha"), 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := (diskio.OS{}).Open(inUse)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := errors.Join(f.Lock(), s.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(stale); err == nil {
		t.Error("the file that nobody writes is still there")
	}
	if _, err := os.Stat(inUse); err != nil {
		t.Error("the file that is written is gone")
	}
}

func TestOpenDirectoryFailsBelowRegularFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := OpenDirectory(DirectoryConfig{Path: file + "/out", Name: "{name}"})
	want := "write " + file + "/out: the directory cannot be created: not a directory"
	if err == nil || err.Error() != want || stream.ExitCode(err) != 74 {
		t.Errorf("%v, exit code %d; want %s, 74", err, stream.ExitCode(err), want)
	}
}

// A sink is killed while it writes in a subdirectory to which nobody writes again.
func TestDirectoryRemovesLeftoversInSubdirectories(t *testing.T) {
	s, path := openTestDirectory(t, "{dir}/{name}", new(bytes.Buffer))
	leave := s.(*directorySink).enterSubdirs(map[string]bool{"a/b": true})
	afterKill := t.TempDir() // a copy without the locks
	err := errors.Join(os.MkdirAll(path+"/a/b", 0o700), os.WriteFile(path+"/a/b/"+tempFilePrefix+"left", nil, 0o600))
	err = errors.Join(err, os.CopyFS(afterKill, os.DirFS(path)))
	leave()
	_, openErr := OpenDirectory(DirectoryConfig{Path: afterKill, Name: "{name}"})
	err = errors.Join(err, openErr, os.Remove(afterKill+"/a/b"), os.Remove(afterKill+"/a"), os.Remove(afterKill))
	if err != nil {
		t.Errorf("want only empty directories: %v", err)
	}
}
