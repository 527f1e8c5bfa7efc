package read_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"weir/internal/connector/csv"
	"weir/internal/connector/file/read"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

// encodingSamples contain characters whose bytes look like a backslash or a newline.
var encodingSamples = map[string]string{
	"gbk": "错误乗", "Shift_JIS": "表ソ能", "Latin-1": "Zoë €", "utf-16le": "上ਊĀ😀", "utf-16be": "上Āਊ😀", "gb18030": "错😀",
}

func encodeAs(name, s string) string {
	e, _ := csv.Dialect{Encoding: name}.Charset()
	return taptest.Must(e.NewEncoder().String(s))
}

// withCapturedLog returns settings whose warnings are written to log.
func withCapturedLog(c text.Config) (_ text.Config, log *strings.Builder) {
	log = new(strings.Builder)
	c.Log = slog.New(slog.NewTextHandler(log, nil))
	return text.WithSharedWarnings(c), log
}

func appendToFile(t *testing.T, path, more string) {
	t.Helper()
	f := taptest.Must(os.OpenFile(path, os.O_APPEND|os.O_WRONLY, 0))
	defer f.Close()
	taptest.Must(f.WriteString(more))
}

func TestEncodings(t *testing.T) {
	dir := t.TempDir()
	for name, word := range encodingSamples {
		for _, tc := range []struct {
			cfg        text.Config
			text, want string
		}{
			{text.Config{}, "W\r\nW\nW", "W\r W W"},
			{text.Config{JSON: true, Block: true}, "\"W\"\n\"W\"\n", `"W" "W"`},
			{text.Config{Events: &text.Events{Start: "^" + word}}, "W\r\n W\nW\n", `<W\n W> <W>`},
			{text.Config{JSONPath: ".[]"}, `["W", "W"]`, `"W" "W"`},
			{text.Config{CSV: true}, "a,b\nx,W\n", `{"a":"x","b":"W>`},
		} {
			tc.cfg.Encoding = name
			tc.cfg.Shared = true
			cfg, said := withCapturedLog(tc.cfg)
			for _, packing := range []string{"", ".gz"} {
				content := taptest.Compress(t, packing, encodeAs(name, strings.ReplaceAll(tc.text, "W", word)))
				for _, tap := range []stream.Tap{
					taptest.Must(read.NewFileTap(taptest.WriteFile(t, dir, "in", content), cfg)),
					taptest.Must(text.Stdin(iotest.OneByteReader(strings.NewReader(content)), cfg)),
				} {
					got, _, err := taptest.ReadCSV(t, tap, nil)
					if want := strings.ReplaceAll(tc.want, "W", word); eventAbbreviator.Replace(got) != want || err != nil || said.Len() > 0 {
						t.Errorf("%T%s in %s: got %q, %v, %s; want %q", tap, packing, name, eventAbbreviator.Replace(got), err, said, want)
					}
				}
			}
		}
	}
}

// Each file has its own byte order mark, and resuming from any position yields the same records as the first read.
func TestEncodingResumes(t *testing.T) {
	dir := t.TempDir()
	log := strings.Repeat("上 错误\n 上\n", 12) + "上"
	for i, content := range []string{
		encodeAs("gbk", log), "\xff\xfe", encodeAs("utf-16le", "\ufeff"+log), "", "\ufeff" + log,
		taptest.Compress(t, ".gz", encodeAs("utf-16be", "\ufeff"+log)), "\xfe\xff",
	} {
		taptest.WriteFile(t, dir, fmt.Sprint(i), content)
	}
	for want, events := range map[string]*text.Events{log + "\n": nil, strings.Repeat(`<上 错误\n 上>`+"\n", 12) + "<上>\n": traceEvents} {
		for _, size := range []int{0, 50} {
			cfg := text.Config{Encoding: "gbk", Events: events, Block: size > 0, BlockBytes: size, Numbered: true}
			tap := taptest.Must(read.NewGlobTap([]string{dir + "/*"}, cfg)).(stream.RereadTap).SkipHistory(nil)
			all, marks, err := taptest.ReadAll(taptest.Must(taptest.Open(t, tap, nil)))
			if got := eventAbbreviator.Replace(string(taptest.JoinLines(all))); err != nil || got != strings.Repeat(want, 4) {
				t.Fatalf("%s, %v", got, err)
			}
			for i, at := range marks {
				rest, later, err := taptest.ReadAll(taptest.Must(taptest.Open(t, tap, at)))
				if err != nil || !slices.EqualFunc(rest, all[i+1:], bytes.Equal) || len(later) != len(marks)-i-1 {
					t.Fatalf("blocks of %d, after record %d: %.60q, %v", size, i, rest, err)
				}
			}
		}
	}
}

func TestEncodingInSecondRun(t *testing.T) {
	for name, word := range encodingSamples {
		cfg, said := withCapturedLog(text.Config{Encoding: name, Events: &text.Events{Start: "^" + word}})
		path := taptest.WriteFile(t, t.TempDir(), "log", "")
		var ledger []byte
		for _, step := range [][2]string{{"W1\n", "<W1>"}, {"W2\nW3", "<W2> <W3>"}, {"\r\nW4\n", "<W4>"}} {
			appendToFile(t, path, encodeAs(name, strings.ReplaceAll(step[0], "W", word)))
			r := taptest.Must(taptest.Open(t, taptest.Must(read.NewFileTap(path, cfg)).(stream.RereadTap).SkipHistory(ledger), nil))
			all, marks, err := taptest.ReadAll(r)
			got := eventAbbreviator.Replace(string(bytes.Join(all, []byte(" "))))
			if want := strings.ReplaceAll(step[1], "W", word); got != want || err != nil || said.Len() > 0 {
				t.Fatalf("%s: got %q, %v, %s; want %q", name, got, err, said, want)
			}
			ledger = taptest.Must(r.(stream.HistoryReader).ReadHistory(t.Context(), marks[len(marks)-1], true))
		}
	}
}

// A follower skips an overlong line, waits for the rest of a partial character, and resumes at its position.
func TestEncodingFollowed(t *testing.T) {
	for _, tc := range []struct{ key, name, mark string }{
		{"gbk", "gbk", ""}, {"utf-16", "utf-16le", "\xff\xfe"}, {"utf-16", "utf-16be", "\xfe\xff"}, {"utf-16be", "utf-16be", ""},
	} {
		name := tc.name
		cfg, said := withCapturedLog(text.Config{Encoding: tc.key, RecordMax: 20})
		raw := tc.mark + encodeAs(name, "a上\n"+strings.Repeat("错", 100_000)+"\n误\n上误\n")
		cut := len(raw) - len(encodeAs(name, "误\n")) + 1
		path := taptest.WriteFile(t, t.TempDir(), "log", raw[:cut])
		tap := taptest.Must(read.NewFollowTap(path, cfg))
		r := taptest.Must(taptest.Open(t, tap, nil))
		var at stream.Position
		for _, want := range []string{"a上", stream.ErrGap.Error(), "误"} {
			got, position, err := taptest.NextWithin(t, r, time.Minute)
			if got+taptest.ErrorMessage(err) != want {
				t.Fatalf("%s: got %q, %v; want %q", name, got, err, want)
			}
			at = position
		}
		appendToFile(t, path, raw[cut:])
		for _, r := range []stream.Reader{r, taptest.Must(taptest.Open(t, tap, at))} {
			if got, _, err := taptest.NextWithin(t, r, time.Minute); got != "上误" || said.Len() > 0 {
				t.Errorf("%s: got %q, %v, %s", name, got, err, said)
			}
		}
	}
}

// With `from: end`, a tap of blocks reads what is written later, also across a rotation.
func TestEncodingRotated(t *testing.T) {
	for _, name := range []string{"gbk", "utf-16le", "utf-16be"} {
		synctest.Test(t, func(t *testing.T) {
			mark := map[string]string{"utf-16le": "\xff\xfe", "utf-16be": "\xfe\xff"}[name]
			path := taptest.WriteFile(t, t.TempDir(), "log", mark+encodeAs(name, "old\n"))
			cfg, said := withCapturedLog(text.Config{Encoding: name, Block: true})
			tap := taptest.Must(read.NewFollowFileTap(path, cfg, true)).(stream.RereadTap)
			ends := taptest.Must(tap.ReadHistory(t.Context(), path, nil, nil))
			r := taptest.Must(taptest.Open(t, tap.SkipHistory(ends), nil))
			expect := func(want string) {
				t.Helper()
				if got, _, err := taptest.NextWithin(t, r, time.Minute); got != want || said.Len() > 0 {
					t.Fatalf("%s: got %q, %v, %s; want %q", name, got, err, said, want)
				}
			}
			appendToFile(t, path, encodeAs(name, "上1\n上2"))
			expect("上1")
			if err := os.Rename(path, path+".1"); err != nil {
				t.Fatal(err)
			}
			taptest.WriteFile(t, filepath.Dir(path), "log", mark+encodeAs(name, "上3\n"))
			expect("上2")
			expect("上3")
		})
	}
}

// For any bytes, a file and a pipe yield the same UTF-8 lines.
func FuzzDecoder(f *testing.F) {
	for _, seed := range []string{"\x81\n\x81\x30\nab", "\xff\xfe\x00\xd8\n\x00a", "\xef\xbb", "\xfe\xff\n\x00\x00\n\xd8"} {
		f.Add(seed)
	}
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, content string) {
		for name := range encodingSamples {
			cfg := text.Config{Encoding: name}
			filed, _, refused := taptest.ReadCSV(t, taptest.Must(read.NewFileTap(taptest.WriteFile(t, dir, "in", content), cfg)), nil)
			piped, _, err := taptest.ReadCSV(t, taptest.Must(text.Stdin(iotest.OneByteReader(strings.NewReader(content)), cfg)), nil)
			if refused == nil && err == nil && (filed != piped || !utf8.ValidString(filed)) {
				t.Fatalf("%q in %s: a file gives %q, and a pipe %q", content, name, filed, piped)
			}
		}
	})
}
