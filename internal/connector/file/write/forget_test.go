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

func TestForget(t *testing.T) {
	today := time.Now().UTC().Format(time.DateOnly)
	appending := func(dir string) (stream.Sink, error) { return OpenFile(FileConfig{Path: dir + "/out", Append: true}) }
	numbered := func(dir string) (stream.Sink, error) { return OpenSeries(SeriesConfig{Path: dir + "/{n}", Size: 1}) }
	parts := func(appends bool) func(string) (stream.Sink, error) {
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
		before, after, want texts // Others append the first two, before and after two runs.
		unlisted            bool  // The runs were of a release without the list.
	}{
		"append":             {open: appending, want: texts{"out": ""}},
		"append to theirs":   {open: appending, before: texts{"out": "x\n"}, want: texts{"out": "x\n"}},
		"others append":      {open: appending, after: texts{"out": "x\n"}, want: texts{"out.1": line + "\n" + line + "\nx\n", "out": ""}},
		"numbered":           {open: numbered, before: texts{"00000005": "x\n"}, want: texts{"00000005": "x\n"}},
		"numbered, unlisted": {open: numbered, after: texts{"00000005": "x\n"}, unlisted: true, want: texts{"00000005": "x\n"}},
		"parts":              {open: parts(false), before: texts{"b": "x\n"}, want: texts{"b": "x\n"}},
		"parts, unlisted":    {open: parts(false), before: texts{"b": "x\n"}, unlisted: true, want: texts{"b": "x\n"}},
		"parts append":       {open: parts(true), before: texts{"a": "x\n"}, want: texts{"a": "x\n", "a.1": "x\n" + line + "\n" + line + "\n"}},
		"daily": {
			open: func(dir string) (stream.Sink, error) {
				return OpenSeries(SeriesConfig{Path: dir + "/{date}", Every: 24 * time.Hour})
			},
			before: texts{today: "x\n"}, want: texts{today: "x\n"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			ok := func(errs ...error) {
				t.Helper()
				if err := errors.Join(errs...); err != nil {
					t.Fatal(err)
				}
			}
			others := func(files texts) {
				for name, text := range files {
					old, _ := os.ReadFile(filepath.Join(dir, name))
					ok(os.WriteFile(filepath.Join(dir, name), append(old, text...), 0o666))
				}
			}
			others(tt.before)
			sink, err := tt.open(dir)
			ok(err)
			for range 2 {
				ok(sink.(stream.FileSink).Begin(t.Context(), true), sink.Write(t.Context(), []stream.Record{{Out: stream.Out{Body: []byte(line)}}}, stream.Seen{}))
				if buffered, is := sink.(stream.BufferedSink); is {
					_, err = buffered.Flush(t.Context(), true)
				}
				ok(err, sink.Close())
			}
			others(tt.after)
			if lists, _ := filepath.Glob(dir + "/.*.made"); tt.unlisted {
				ok(os.Remove(lists[0]))
			}
			for range 2 { // as after a kill
				ok(sink.(connector.StateClearer).ClearState(t.Context(), func(string) {}))
			}
			got := texts{}
			ok(fs.WalkDir(os.DirFS(dir), ".", func(name string, _ fs.DirEntry, err error) error {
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

func FuzzMade(f *testing.F) {
	f.Add([]byte("\n0 \"a\"\n7 \"../b\"\n-1 \"c"))
	f.Fuzz(func(t *testing.T, text []byte) {
		files, err := parseMade(bytes.NewReader(appendMade(bytes.Clone(text), "last\n", share{pipeline: "p"})))
		if got, has := files["last\n"]; err == nil && (!has || got != share{pipeline: "p"}) {
			t.Error("damage has spoilt the next line")
		}
		for name := range files {
			if !filepath.IsLocal(name) {
				t.Errorf("%q leads out of the directory", name)
			}
		}
	})
}
