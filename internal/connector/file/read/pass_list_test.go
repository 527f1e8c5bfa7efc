package read

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

// newInterruptedRun reads three of five files of one line each. The folder "old" holds older files, outside the pattern.
func newInterruptedRun(t *testing.T, cfg text.Config, killed bool) (_ *fakeRunner, dir string, read []string) {
	dir = t.TempDir()
	for _, name := range []string{"old/x", "old/y", "in/m/1", "in/m/2", "in/m/3", "in/m/4", "in/m/5"} {
		content := name[len(name)-1:]
		if !cfg.Files {
			content += "\n"
		}
		taptest.WriteFile(t, dir, name, content)
	}
	r := &fakeRunner{t: t, newTap: func() (stream.Tap, error) { return NewGlobTap([]string{dir + "/in/**"}, cfg) }}
	return r, dir, r.run(3, killed)
}

// A folder of old files is moved into the input of an interrupted run. They must be read, wherever they sort. Finished files
// may be repeated only after a kill, by a node that lacks the list of the pass.
func TestMovedFolderIsRead(t *testing.T) {
	for variant := range 1 << 4 {
		files, killed, hasList, target := variant&1 > 0, variant&2 > 0, variant&4 > 0, []string{"a", "z"}[variant>>3]
		t.Run(fmt.Sprintf("files %t, killed %t, list %t, to %s", files, killed, hasList, target), func(t *testing.T) {
			cfg := text.Config{Files: files}
			if hasList {
				cfg.LedgerDir = t.TempDir()
			}
			r, dir, got := newInterruptedRun(t, cfg, killed)
			r.must(os.Rename(dir+"/old", dir+"/in/"+target))
			if hasList {
				r.must(os.Remove(dir + "/in/m/1"))
			}
			got = slices.Sorted(slices.Values(append(got, r.run(-1, false)...)))
			if killed && !hasList {
				got = slices.Compact(got)
			}
			if text := strings.Join(got, ""); text != "12345xy" || hasList && r.resets > 0 {
				t.Errorf("read %s with %d resets, want 12345xy", text, r.resets)
			}
		})
	}
}

// Releases up to 0.6.0 stored neither a list nor a digest.
func TestPositionWithoutDigest(t *testing.T) {
	for _, c := range []struct{ files, killed, moved bool }{
		{false, false, false}, {false, true, false}, {false, false, true},
		{true, false, false}, {true, true, false}, {true, false, true}, {true, true, true},
	} {
		r, dir, got := newInterruptedRun(t, text.Config{Files: c.files}, c.killed)
		pos, err := filepos.Decode(r.position)
		r.must(err)
		pos.Digests = filepos.Digests{}
		r.position = pos.Append(nil)
		want := "12345"
		if c.moved {
			r.must(os.Rename(dir+"/old", dir+"/in/a"))
			want += "xy"
		}
		got = slices.Sorted(slices.Values(append(got, r.run(-1, false)...)))
		if c.killed && c.moved {
			got = slices.Compact(got)
		}
		if text := strings.Join(got, ""); text != want {
			t.Errorf("%+v: read %s, want %s", c, text, want)
		}
	}
}

// A folder is absent while the reader passes it, and returns before the next run.
func TestSkippedFileIsNotFinished(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"a", "b", "c", "d"} {
		taptest.WriteFile(t, dir, "in/"+name+"/f", name+"\n")
	}
	cfg := text.Config{LedgerDir: t.TempDir()}
	r := fakeRunner{t: t, newTap: func() (stream.Tap, error) { return NewGlobTap([]string{dir + "/in/**"}, cfg) }}
	tap, err := r.newTap()
	r.must(err)
	reader, err := tap.(stream.RereadTap).SkipHistory(nil).Open(t.Context(), dir+"/in/**", nil)
	r.must(err)
	r.must(os.Rename(dir+"/in/b", dir+"/b"))
	for range 2 {
		_, r.position, err = reader.Next(t.Context())
		r.must(err)
	}
	r.must(reader.Close())
	r.must(os.Rename(dir+"/b", dir+"/in/b"))
	if got := strings.Join(r.run(-1, false), ""); got != "db" {
		t.Errorf("read %s, want db", got)
	}
}

// A file that was read is not read again after it has been excluded for a while.
func TestExcludedFilesKeepTheirHistory(t *testing.T) {
	dir := t.TempDir()
	var exclude []string
	r := fakeRunner{t: t, newTap: func() (stream.Tap, error) {
		return NewGlobTap([]string{dir + "/*"}, text.WithExclude(text.Config{}, exclude))
	}}
	for _, step := range []struct{ change, exclude, want string }{
		{"write a a/;write b b/", "b", "a"},
		{"write c c/", "a", "b c"},
		{"write d d/", "none", "d"},
	} {
		taptest.ChangeFiles(t, dir, step.change)
		exclude = []string{dir + "/" + step.exclude}
		if got := strings.Join(r.run(-1, false), " "); got != step.want {
			t.Errorf("without %s: read %q, want %q", step.exclude, got, step.want)
		}
	}
}

func FuzzPassList(f *testing.F) {
	f.Add([]byte("cutoff..file 1..file 2..file 1.."))
	f.Fuzz(func(t *testing.T, b []byte) {
		if l := decodePassList(b); l != nil {
			for _, i := range l.indexes {
				if i >= l.length {
					t.Errorf("index %d in a list of %d files", i, l.length)
				}
			}
		}
	})
}
