package write

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/stream"
)

// picture is a record of a whole file.
func picture(dir, name, body string) stream.Record {
	r := stream.Record{Out: stream.Out{Body: []byte(body), Header: map[string]string{
		stream.HeaderRecord: stream.RecordFile, "dir": dir, "name": name,
	}}}
	r.ID.Seq = uint64(len(dir + name + body))
	return r
}

// openDirectory opens a sink in a directory that is not there yet.
func openDirectory(t *testing.T, name string, log *bytes.Buffer) (s stream.Sink, path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "new", "out")
	s, err := OpenDirectory(DirectoryConfig{Path: path, Name: name, Log: slog.New(slog.NewTextHandler(log, nil))})
	if err != nil {
		t.Fatal(err)
	}
	return s, path
}

func TestDirectory(t *testing.T) {
	var log bytes.Buffer
	s, path := openDirectory(t, "{dir}/{stem}.jpg", &log)
	body := "\xff\x00\n\n"
	rs := []stream.Record{picture(".", "a.b.png", body), picture("x/y", "c", ""), picture(".", ".png", "hidden")}
	for range 2 { // a record may come twice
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
	again := picture(".", "a.b.gif", "other")
	if err := s.Write(t.Context(), []stream.Record{again}, stream.Seen{}); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(log.String(), "records have the same name") || !strings.Contains(log.String(), "a.b.jpg") {
		t.Errorf("of two records with one name it says %q", &log)
	}
}

// TestDirectorySameName writes two states of a key at once. The later one stays, though the first one takes longer.
func TestDirectorySameName(t *testing.T) {
	s, path := openDirectory(t, "{name}", new(bytes.Buffer))
	rs := []stream.Record{picture(".", "a", strings.Repeat("old", 1<<20)), picture(".", "a", "new")}
	if err := s.Write(t.Context(), rs, stream.Seen{}); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(filepath.Join(path, "a")); err != nil || string(got) != "new" {
		t.Errorf("the file has %d bytes, %v; want the last record", len(got), err)
	}
}

// TestDirectorySlash writes to a directory whose path ends with a slash. The directories above it are none of the sink's business.
func TestDirectorySlash(t *testing.T) {
	tier.NotRoot(t)
	above := t.TempDir()
	s, err := OpenDirectory(DirectoryConfig{Path: above + "/out/", Name: "{name}"})
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(above, 0o300); err != nil {
		t.Fatal(err)
	}
	defer os.Chmod(above, 0o700)
	if err := s.Write(t.Context(), []stream.Record{picture(".", "a", "body")}, stream.Seen{}); err != nil {
		t.Error(err)
	}
}

// TestDirectoryNames refuses the record whose name cannot be, and says why.
func TestDirectoryNames(t *testing.T) {
	for _, tc := range []struct{ name, is, want string }{
		{"{name}", "../x", `its file would be outside of the directory: {name} is "../x"`},
		{"{name}", "/x", `its file would be outside of the directory: {name} is "/x"`},
		{"{name}", "", `its file would have no name: {name} is ""`},
		{"{name}", "x/", `its file would have no name: {name} is "x/"`},
		{"{name}", "..", `its file would be outside of the directory: {name} is ".."`},
		{"{name}", "x\x00", `no file may be called so: {name} is "x\x00"`},
		{"{name}", ".weir-x", `no file may be called so: {name} is ".weir-x"`},
		{"{name}", "there", "no file can be called DIR/there: file exists"},
		{"{name}", "file/x", "no file can be called DIR/file/x: not a directory"},
		{"{name}", strings.Repeat("x", 300), "no file can be called DIR/" + strings.Repeat("x", 300) + ": file name too long"},
		{"{key}", "x", "its file cannot be named {key}: it has no key"},
		{"{header:user}", "x", "its file cannot be named {header:user}: it has no header user"},
	} {
		s, path := openDirectory(t, tc.name, new(bytes.Buffer))
		err := os.MkdirAll(filepath.Join(path, "there", "x"), 0o700)
		if err = errors.Join(err, os.WriteFile(filepath.Join(path, "file"), nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		err = s.Write(t.Context(), []stream.Record{picture(".", tc.is, "body")}, stream.Seen{})
		if err == nil || strings.ReplaceAll(err.Error(), path, "DIR") != tc.want || !stream.IsPoison(err) {
			t.Errorf("%s of %q: %v, want a dead letter: %s", tc.name, tc.is, err, tc.want)
		}
		if left, _ := os.ReadDir(path); len(left) != 2 {
			t.Errorf("%s of %q left %v", tc.name, tc.is, left)
		}
	}
}

// TestDirectorySweep removes what a killed sink left, and spares what another one writes.
func TestDirectorySweep(t *testing.T) {
	s, path := openDirectory(t, "{name}", new(bytes.Buffer))
	left, written := filepath.Join(path, unfinished+"left"), filepath.Join(path, unfinished+"written")
	if err := os.WriteFile(left, []byte("ha"), 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := (systemDisk{}).Open(written)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := errors.Join(f.Lock(), s.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(left); err == nil {
		t.Error("the file that nobody writes is still there")
	}
	if _, err := os.Stat(written); err != nil {
		t.Error("the file that is written is gone")
	}
}

func TestDirectoryRefused(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := OpenDirectory(DirectoryConfig{Path: file + "/out", Name: "{name}"})
	want := "write " + file + "/out: the directory cannot be made: not a directory"
	if err == nil || err.Error() != want || stream.ExitCode(err) != 74 {
		t.Errorf("%v, exit code %d; want %s, 74", err, stream.ExitCode(err), want)
	}
}
