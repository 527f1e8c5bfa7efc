package write

import (
	"bytes"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"weir/internal/connector"
	"weir/stream"
)

func TestClearStateRemovesOnlyOwnOutput(t *testing.T) {
	today := time.Now().UTC().Format(time.DateOnly)
	appending := func(dir string) (stream.Sink, error) { return OpenFile(FileConfig{Path: dir + "/out", Append: true}) }
	numbered := func(dir string) (stream.Sink, error) { return OpenSeries(SeriesConfig{Path: dir + "/{n}", Size: 1}) }
	partitioned := func(appends bool) func(string) (stream.Sink, error) {
		return func(dir string) (stream.Sink, error) {
			cfg := PartitionedConfig{Template: dir + "/{json:k}"}
			cfg.Append = appends
			return OpenPartitioned(cfg)
		}
	}
	const line = `{"k":"a"}`
	type texts = map[string]string
	for name, tt := range map[string]struct {
		open                func(dir string) (stream.Sink, error)
		before, after, want texts // Another process appends before and after, around two runs of the sink.
		unlisted            bool  // The runs were made by a release that kept no list of written files.
	}{
		"append":             {open: appending, want: texts{"out": ""}},
		"append to theirs":   {open: appending, before: texts{"out": "x\n"}, want: texts{"out": "x\n"}},
		"others append":      {open: appending, after: texts{"out": "x\n"}, want: texts{"out.1": line + "\n" + line + "\nx\n", "out": ""}},
		"numbered":           {open: numbered, before: texts{"00000005": "x\n"}, want: texts{"00000005": "x\n"}},
		"numbered, unlisted": {open: numbered, after: texts{"00000005": "x\n"}, unlisted: true, want: texts{"00000005": "x\n"}},
		"parts":              {open: partitioned(false), before: texts{"b": "x\n"}, want: texts{"b": "x\n"}},
		"parts, unlisted":    {open: partitioned(false), before: texts{"b": "x\n"}, unlisted: true, want: texts{"b": "x\n"}},
		"parts append":       {open: partitioned(true), before: texts{"a": "x\n"}, want: texts{"a": "x\n", "a.1": "x\n" + line + "\n" + line + "\n"}},
		"daily": {
			open: func(dir string) (stream.Sink, error) {
				return OpenSeries(SeriesConfig{Path: dir + "/{date}", Every: 24 * time.Hour})
			},
			before: texts{today: "x\n"}, want: texts{today: "x\n"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			must := func(errs ...error) {
				t.Helper()
				if err := errors.Join(errs...); err != nil {
					t.Fatal(err)
				}
			}
			appendForeign := func(files texts) {
				for name, text := range files {
					old, _ := os.ReadFile(filepath.Join(dir, name))
					must(os.WriteFile(filepath.Join(dir, name), append(old, text...), 0o666))
				}
			}
			appendForeign(tt.before)
			sink, err := tt.open(dir)
			must(err)
			for range 2 {
				must(sink.(stream.FileSink).Begin(t.Context(), true), sink.Write(t.Context(), []stream.Record{{Out: stream.Out{Body: []byte(line)}}}, stream.Seen{}))
				if buffered, ok := sink.(stream.BufferedSink); ok {
					_, err = buffered.Flush(t.Context(), true)
				}
				must(err, sink.Close())
			}
			appendForeign(tt.after)
			if lists, _ := filepath.Glob(dir + "/.*.made"); tt.unlisted {
				must(os.Remove(lists[0]))
			}
			for range 2 { // A killed process calls it again.
				must(sink.(connector.StateClearer).ClearState(t.Context(), func(string) {}))
			}
			got := texts{}
			must(fs.WalkDir(os.DirFS(dir), ".", func(name string, _ fs.DirEntry, err error) error {
				if text, _ := os.ReadFile(filepath.Join(dir, name)); !strings.HasPrefix(name, ".") {
					got[name] = string(text)
				}
				return err
			}))
			if !maps.Equal(got, tt.want) {
				t.Errorf("got files %q, want %q", got, tt.want)
			}
		})
	}
}

// Without the journal, the second attempt would take the sink's text for another program's, and leave it in the output.
func TestFailedClearStateKeepsTheJournal(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	path := filepath.Join(t.TempDir(), "out")
	var sink stream.Sink
	sink, err := OpenFile(FileConfig{Path: path, Append: true})
	must(err)
	must(sink.(stream.FileSink).Begin(t.Context(), true))
	must(sink.Write(t.Context(), []stream.Record{{Out: stream.Out{Body: []byte("own")}}}, stream.Seen{}))
	must(sink.Close())
	must(os.WriteFile(path, []byte("own\nforeign\n"), 0o666))

	blockRename := func(string) { must(os.MkdirAll(path+".1/full", 0o777)) }
	if err := sink.(connector.StateClearer).ClearState(t.Context(), blockRename); err == nil {
		t.Fatal("got no error, want that of the rename")
	}
	must(os.RemoveAll(path + ".1"))
	must(sink.(connector.StateClearer).ClearState(t.Context(), func(string) {}))
	if got, _ := os.ReadFile(path); len(got) > 0 {
		t.Errorf("the output still has %q, want nothing", got)
	}
}

func FuzzMade(f *testing.F) {
	f.Add([]byte("\n0 \"a\"\n7 \"../b\"\n-1 \"c"))
	f.Fuzz(func(t *testing.T, text []byte) {
		files, err := parseWrittenFileList(bytes.NewReader(appendListLine(bytes.Clone(text), "last\n", fileOwnership{pipeline: "p"})))
		if got, has := files["last\n"]; err == nil && (!has || got != fileOwnership{pipeline: "p"}) {
			t.Error("damage has spoilt the next line")
		}
		for name := range files {
			if !filepath.IsLocal(name) {
				t.Errorf("%q leads out of the directory", name)
			}
		}
	})
}
