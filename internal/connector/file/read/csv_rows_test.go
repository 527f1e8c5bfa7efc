package read_test

import (
	"bytes"
	stdcsv "encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"weir/internal/connector/csv"
	"weir/internal/connector/file/read"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/stream"
)

func TestCSV(t *testing.T) {
	const noQuotes = ": correct it, or write csv: {quotes: none} if quotes are ordinary characters in this file"
	for _, tc := range []struct{ name, in, want, err string }{
		{"rows", "a,b\n1,2\n3,\n", `{"a":"1","b":"2"} {"a":"3","b":""}`, ""},
		{"CRLF, quotes and a newline in them", "b,a\r\n\"x, \"\"y\"\"\",\"1\n2\"\r\n", `{"b":"x, \"y\"","a":"1\n2"}`, ""},
		{"no newline at the end", "a\n\"1\n\"", `{"a":"1\n"}`, ""},
		{"a byte order mark and empty lines", "\ufeff\"a\"\n\n\n1\n\n", `{"a":""} {"a":""} {"a":"1"}`, ""},
		{"characters that JSON escapes", "a\n\t\\é<\n", `{"a":"\u0009\\é<"}`, ""},
		{"only names", "a,b\n", "", ""},
		{"nothing", "", "", ""},
		{"too few fields", "a,b\n1,2\n\"3\n\",4\n5\n", `{"a":"1","b":"2"} {"a":"3\n","b":"4"}`, "x.csv: the row at line 5 has 1 instead of 2 fields: write csv: {ragged: skip} to skip such rows, for example a footer, " +
			"or csv: {ragged: fill} to leave the missing fields empty"},
		{"a quote within a field", "a\n1\n5\" disk\n2\n", `{"a":"1"} {"a":"5\" disk"} {"a":"2"}`, ""},
		{"text behind a quote", "a\n\"1\" x\n", "", "x.csv: the row at line 2 has text after the closing quote of a field" + noQuotes},
		{"an open quote", "a\n1\n\"2\n3\n4", `{"a":"1"}`, "x.csv: the row at line 3 has a field that begins with a quote and does not end with one" + noQuotes},
		{"an open quote of many lines", "a\n1\n\"2" + strings.Repeat("\nx", 99), `{"a":"1"}`, "x.csv: the row at line 3 is longer than 60 bytes: close its quotes, or raise record-max"},
		{"a long row", "a\n" + strings.Repeat("\t", 20), "", "x.csv: the row at line 2 is longer than 60 bytes as JSON: raise record-max"},
		{"a name twice", "\na,a,a_2,\n1,2,3,4\n", `{"a":"1","a_3":"2","a_2":"3","column_4":"4"}`, ""},
		{"another encoding", "a\n1\n\xe9\n", `{"a":"1"}`, "x.csv: the row at line 3 is not UTF-8: name the encoding of the file, as in csv: {encoding: windows-1252}"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			path := taptest.WriteFile(t, t.TempDir(), "x.csv", tc.in)
			for _, block := range []bool{false, true} {
				tp, err := read.NewFileTap(path, text.Config{CSV: true, Block: block, RecordMax: 60})
				if err != nil {
					t.Fatal(err)
				}
				r, err := taptest.Open(t, tp, nil)
				if err != nil {
					t.Fatal(err)
				}
				bodies, _, err := taptest.ReadAll(r)
				got := strings.ReplaceAll(strings.TrimSpace(string(taptest.JoinLines(bodies))), "\n", " ")
				if why := strings.Replace(taptest.ErrorMessage(err), path, "x.csv", 1); got != tc.want || why != tc.err {
					t.Errorf("block %v: got %s, %q; want %s, %q", block, got, why, tc.want, tc.err)
				}
				if err != nil && stream.ExitCode(err) != 65 {
					t.Errorf("%v has exit code %d", err, stream.ExitCode(err))
				}
			}
		})
	}
}

// writeRows writes a three-column CSV file of a random variant, in which many fields contain quotes, commas and
// newlines. It returns the rows as JSON.
func writeRows(t *rapid.T, path string) (want []byte) {
	field := rapid.StringMatching(`[a",;\n😀Ċ]{0,3}`)
	few := rapid.SliceOfN(field, 9, 9).Draw(t, "fields")
	var in, out bytes.Buffer
	w := stdcsv.NewWriter(&in)
	w.Comma = rapid.SampledFrom([]rune(",;\t|")).Draw(t, "sep")
	eol := rapid.SampledFrom([]string{"\n", "\r\n", "\r"}).Draw(t, "line end")
	writeRow := func(row []string) {
		_ = w.Write(row) // Writing to a buffer cannot fail.
		w.Flush()
		in.Truncate(in.Len() - 1)
		in.WriteString(eol)
	}
	names := []string{"n", "x\ny", filepath.Base(path)}
	writeRow(names)
	for i := range rapid.IntRange(0, 1500).Draw(t, "rows") {
		row := []string{fmt.Sprint(i), few[i%len(few)], strings.Repeat(few[i/7%len(few)], i%50)}
		writeRow(row)
		for k, name := range names {
			key, _ := json.Marshal(name)
			value, _ := json.Marshal(row[k])
			fmt.Fprintf(&out, "%c%s:%s", "{,,"[k], key, value)
		}
		out.WriteString("}\n")
	}
	text := in.Bytes()
	if rapid.Bool().Draw(t, "no newline at the end") {
		text = bytes.TrimRight(text, "\r\n")
	}
	if order := rapid.IntRange(0, 3).Draw(t, "UTF-16"); order < 2 {
		text = []byte(taptest.EncodeUTF16("\ufeff"+string(text), order == 0))
	}
	if err := os.WriteFile(path, text, 0o644); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

// Rows stay intact at the boundaries of blocks, reads and files, and resuming from any position yields the same
// records.
func TestCSVRowsAreNeverSplit(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	tier.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		dir, err := os.MkdirTemp("", "csv")
		if err != nil {
			t.Fatal(err)
		}
		defer os.RemoveAll(dir)
		want := append(writeRows(t, filepath.Join(dir, "a.csv")), writeRows(t, filepath.Join(dir, "b.csv"))...)
		cfg := text.Config{CSV: true, Block: rapid.Bool().Draw(t, "block")}
		tp, err := read.NewGlobTap([]string{dir + "/*"}, cfg)
		if err != nil {
			t.Fatal(err)
		}
		read := func(at stream.Position) ([][]byte, []stream.Position) {
			r, err := tp.Open(t.Context(), dir+"/*", at)
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			bodies, marks, err := taptest.ReadAll(r)
			if err != nil {
				t.Fatal(err)
			}
			return bodies, marks
		}
		bodies, marks := read(nil)
		if got := taptest.JoinLines(bodies); !bytes.Equal(got, want) {
			t.Fatalf("got %d bytes, want %d", len(got), len(want))
		}
		if len(marks) == 0 {
			return
		}
		i := rapid.IntRange(0, len(marks)-1).Draw(t, "acked")
		if rest, _ := read(marks[i]); !slices.EqualFunc(rest, bodies[i+1:], bytes.Equal) {
			t.Fatalf("behind record %d of %d come %d others", i, len(bodies), len(rest))
		}
	})
}

// A tap that resumes within a file reports line numbers relative to the start of the file.
func TestCSVLineAfterRestart(t *testing.T) {
	path := taptest.WriteFile(t, t.TempDir(), "x.csv", "\n\"a\nb\"\n1\n\"2\n2\"\n3\n\"4\n")
	tp, err := read.NewFileTap(path, text.Config{CSV: true})
	if err != nil {
		t.Fatal(err)
	}
	r, err := taptest.Open(t, tp, taptest.PositionAfter(t, tp, 2))
	if err != nil {
		t.Fatal(err)
	}
	bodies, _, err := taptest.ReadAll(r)
	if wrong, ok := errors.AsType[*csv.RowError](err); !ok || wrong.Line != 8 || string(taptest.JoinLines(bodies)) != `{"a\nb":"3"}`+"\n" {
		t.Errorf("got %s, %v, want line 8", taptest.JoinLines(bodies), err)
	}
}

// repeatingReader repeats a text endlessly.
type repeatingReader struct {
	text   string
	offset int
}

func (r *repeatingReader) Read(p []byte) (n int, err error) {
	for n < len(p) {
		m := copy(p[n:], r.text[r.offset:])
		n, r.offset = n+m, (r.offset+m)%len(r.text)
	}
	return n, nil
}

// Reading 100 MB of CSV holds only a few blocks in memory.
func TestCSVMemoryIsBounded(t *testing.T) {
	tier.In(t, tier.E2E)
	row := strings.Repeat(`"a, ""b""`+"\nc\",", 9) + "\n"
	rows := 100_000_000 / len(row)
	content := io.MultiReader(strings.NewReader("a,b,c,d,e,f,g,h,i,j\n"), io.LimitReader(&repeatingReader{text: row}, int64(rows*len(row))))
	tp, err := text.Stdin(content, text.Config{CSV: true, Block: true})
	if err != nil {
		t.Fatal(err)
	}
	r, err := taptest.Open(t, tp, nil)
	if err != nil {
		t.Fatal(err)
	}
	var now runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&now)
	before, most, lines := now.HeapInuse, uint64(0), uint64(0)
	for i := 0; ; i++ {
		out, _, err := r.Next(t.Context())
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		lines += stream.Lines(out.Body)
		if i%50 == 0 {
			runtime.ReadMemStats(&now)
			most = max(most, now.HeapInuse)
		}
	}
	if lines != uint64(rows) || most > before+16<<20 {
		t.Errorf("%d of %d rows, and the heap grew from %d to %d bytes", lines, rows, before, most)
	}
}

func BenchmarkCSVLines(b *testing.B) {
	row := "12345,some text,\"a, b\",7.5\n"
	b.SetBytes(int64(len(row)))
	tp, _ := text.Stdin(io.MultiReader(strings.NewReader("a,b,c,d\n"), &repeatingReader{text: row}), text.Config{CSV: true})
	r, _ := tp.Open(b.Context(), "stdin", nil)
	for b.Loop() {
		if _, _, err := r.Next(b.Context()); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkCSVBlocks(b *testing.B) {
	row := "123456,/api/v1/items/137,500,229.56\n"
	tp, _ := text.Stdin(io.MultiReader(strings.NewReader("id,url,status,ms\n"), &repeatingReader{text: strings.Repeat(row, 100)}), text.Config{CSV: true, Block: true})
	r, _ := tp.Open(b.Context(), "stdin", nil)
	rows := 0
	for b.Loop() {
		out, _, err := r.Next(b.Context())
		if err != nil {
			b.Fatal(err)
		}
		rows += bytes.Count(out.Body, []byte("\n")) + 1
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(rows), "ns/row")
}
