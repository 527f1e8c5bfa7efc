package read

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/parquet"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/record/docbuffer"
	"weir/internal/tier"
	"weir/stream"
)

// newBinaryTable returns a Parquet file with one row for each size, in groups of three, and its lines. A row has random bytes of that
// size, and a list of short values.
func newBinaryTable(t testing.TB, shortValues int, sizes ...int) (file []byte, lines []string) {
	e := parquet.NewEncoding([]connector.Column{{Name: "n", Type: "bigint"}, {Name: "b", Type: "blob"}, {Name: "l", Type: "blob[]"}})
	random := rand.NewChaCha8([32]byte{})
	var groups []*io.SectionReader
	for group := range slices.Chunk(sizes, 3) {
		rows := e.NewRowBuffer()
		for _, size := range group {
			data := make([]byte, size)
			_, _ = random.Read(data) // Read never fails.
			line := fmt.Appendf(nil, `{"n":%d,"b":%s,"l":[%snull]}`, 100+len(lines), docbuffer.AppendSpelledBytes(nil, data), strings.Repeat(`"a",`, shortValues))
			if err := rows.Add(line, nil); err != nil {
				t.Fatal(err)
			}
			lines = append(lines, string(line))
		}
		encoded := taptest.Must(rows.Finish())
		groups = append(groups, io.NewSectionReader(bytes.NewReader(encoded), 0, int64(len(encoded))))
	}
	var out bytes.Buffer
	if err := e.Join(&out, groups); err != nil {
		t.Fatal(err)
	}
	return out.Bytes(), lines
}

// binaryRecords is what a reader has returned.
type binaryRecords struct {
	bodies, lines []string // with references, and spelled
	positions     []stream.Position
	err           error
}

func readBinaryRecords(t *testing.T, r stream.Reader, err error) (got binaryRecords) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	for {
		out, pos, err := r.Next(t.Context())
		if err != nil {
			if err != io.EOF {
				got.err = err
			}
			return got
		}
		got.bodies, got.positions = append(got.bodies, string(out.Body)), append(got.positions, slices.Clone(pos))
		got.lines = append(got.lines, strings.Split(string(taptest.Must(docbuffer.AppendText(nil, out.Body, out.Buffers))), "\n")...)
	}
}

func readBinaryPartition(t *testing.T, tap stream.Tap, partition string, from stream.Position) binaryRecords {
	t.Helper()
	r, err := tap.Open(t.Context(), partition, from)
	return readBinaryRecords(t, r, err)
}

func TestBinaryValuesBecomeBuffers(t *testing.T) {
	tier.Slow(t)
	const recordMax, shortValues = 1000, 4
	file, want := newBinaryTable(t, shortValues, 0, 10, 200_000, 1, 2, 3, 4, 5, 6, 5000, 7, 90_000)
	for _, isBlock := range []bool{false, true} {
		for name, first := range newParquetTaps(t, file, text.WithBuffers(text.Config{JSON: true, Numbered: true, Block: isBlock, RecordMax: recordMax}, text.AllBuffers)) {
			tap := first.SkipHistory(nil)
			var got []string
			for _, partition := range taptest.Must(tap.Partitions(t.Context())) {
				all := readBinaryPartition(t, tap, partition, nil)
				got = append(got, all.lines...)
				if n := strings.Count(strings.Join(all.bodies, ""), "weir-buffer:"); all.err != nil || n != (1+shortValues)*len(all.lines) {
					t.Fatalf("%s: %d references in %d lines, %v", name, n, len(all.lines), all.err)
				}
				for i, mark := range all.positions {
					rest := readBinaryPartition(t, tap, partition, mark)
					if len(all.bodies[i]) > recordMax || rest.err != nil || !slices.Equal(rest.bodies, all.bodies[i+1:]) {
						t.Fatalf("%s after record %d of %d bytes: %d records, %v", name, i, len(all.bodies[i]), len(rest.bodies), rest.err)
					}
				}
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				t.Errorf("%s: the text of %d rows differs from the %d that were written", name, len(got), len(want))
			}
		}
	}
}

func TestRecordMaxCountsOnlyText(t *testing.T) {
	for _, c := range []struct {
		shortValues, size int
		wantErr           string
	}{{100, 1, ""}, {100, 2000, "record-max"}} { // The references of both exceed the limit.
		file, want := newBinaryTable(t, c.shortValues, c.size)
		tap := newParquetTaps(t, file, text.WithBuffers(text.Config{RecordMax: 1000}, text.AllBuffers))["file"].SkipHistory(nil)
		got := readBinaryPartition(t, tap, taptest.Must(tap.Partitions(t.Context()))[0], nil)
		if c.wantErr == "" && !slices.Equal(got.bodies, want) || !strings.Contains(taptest.ErrorMessage(got.err), c.wantErr) {
			t.Errorf("%+v: got %.60q, %v", c, got.bodies, got.err)
		}
	}
}

// TestGenerationKeepsItsRecords changes the setting, as an upgrade or an edit does, in an unfinished and in a finished generation.
func TestGenerationKeepsItsRecords(t *testing.T) {
	file, _ := newBinaryTable(t, 1, 3000, 3000, 3000, 3000)
	spelled := text.Config{JSON: true, Numbered: true, Block: true}
	all, long := text.WithBuffers(spelled, text.AllBuffers), text.WithBuffers(spelled, text.LongBuffers)
	for _, configs := range [][2]text.Config{{spelled, long}, {all, spelled}, {long, all}} {
		path := taptest.WriteFile(t, t.TempDir(), "t", string(file))
		for _, isShared := range []bool{false, true} {
			configs[0].Shared, configs[1].Shared = isShared, isShared
			before := taptest.Must(NewFileTap(path, configs[0])).(stream.RereadTap).SkipHistory(nil)
			after := taptest.Must(NewFileTap(path, configs[1])).(stream.RereadTap)
			partition := taptest.Must(before.Partitions(t.Context()))[0]
			first := readBinaryPartition(t, before, partition, nil)
			if fresh := readBinaryPartition(t, after.SkipHistory(nil), partition, nil); slices.Equal(fresh.bodies, first.bodies) {
				t.Error("a new generation ignores the setting")
			}
			if rest := readBinaryPartition(t, after.SkipHistory(nil), partition, first.positions[0]); !slices.Equal(rest.bodies, first.bodies[1:]) {
				t.Errorf("shared %v: resumed with %.60q, %v; want %.60q", isShared, rest.bodies, rest.err, first.bodies[1:])
			}
			r, err := after.SkipHistory(nil).(stream.Comparer).Again(t.Context(), partition, first.positions[0])
			if again := readBinaryRecords(t, r, err); !slices.Equal(again.bodies, first.bodies) {
				t.Errorf("shared %v: read %.60q again, %v; want %.60q", isShared, again.bodies, again.err, first.bodies)
			}
			history := readPartition(t, before, partition, nil).history
			taptest.WriteFile(t, filepath.Dir(path), "t", string(file)) // The tap must now compare the text.
			readPartition(t, after.SkipHistory(history), partition, nil).expectBodies(t, "")
		}
	}
}

func BenchmarkImagesBecomeBuffers(b *testing.B) {
	const rows = 120
	file, _ := newBinaryTable(b, 0, slices.Repeat([]int{50_000}, rows)...)
	path := taptest.WriteFile(b, b.TempDir(), "t", string(file))
	tap := taptest.Must(NewFileTap(path, text.WithBuffers(text.Config{Block: true, Workers: 2, LedgerDir: b.TempDir()}, text.AllBuffers))).(stream.RereadTap).SkipHistory(nil)
	for b.Loop() {
		r := taptest.Must(tap.Open(b.Context(), path, nil))
		if _, _, err := taptest.ReadAll(r); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(b.N*rows), "µs/row")
}

func TestBinaryMapKeysStayText(t *testing.T) {
	const line = `{"m":{"\\xFF":"\\xFE"}}`
	e := parquet.NewEncoding(nil)
	if err := e.RestoreSchema([]byte(`{"kind":"struct","fields":[{"name":"m","kind":"map","fields":[{"kind":"blob"},{"kind":"blob"}]}]}`)); err != nil {
		t.Fatal(err)
	}
	rows := e.NewRowBuffer()
	if err := rows.Add([]byte(line), nil); err != nil {
		t.Fatal(err)
	}
	tap := newParquetTaps(t, taptest.Must(rows.Finish()), text.WithBuffers(text.Config{}, text.AllBuffers))["file"].SkipHistory(nil)
	got := readBinaryPartition(t, tap, taptest.Must(tap.Partitions(t.Context()))[0], nil)
	if !slices.Equal(got.lines, []string{line}) || !strings.HasPrefix(got.bodies[0], `{"m":{"\\xFF":"weir-buffer:`) {
		t.Errorf("got %q, spelled as %q, %v", got.bodies, got.lines, got.err)
	}
}

// A block may span files, whose columns of one name need not have one type.
func TestTypedValuesChangeNoRecord(t *testing.T) {
	dir := t.TempDir()
	for name, columnType := range map[string]string{"a": "date", "b": "text", "c": "date"} {
		rows := parquet.NewEncoding([]connector.Column{{Name: "day", Type: columnType}}).NewRowBuffer()
		if err := rows.Add([]byte(`{"day":"2026-01-02"}`), nil); err != nil {
			t.Fatal(err)
		}
		taptest.WriteFile(t, dir, name, string(taptest.Must(rows.Finish())))
	}
	read := func(marksTypes bool) binaryRecords {
		tap := taptest.Must(NewGlobTap([]string{dir + "/*"}, text.WithTypedValues(text.Config{Block: true}, marksTypes)))
		return readBinaryPartition(t, tap, taptest.Must(tap.Partitions(t.Context()))[0], nil)
	}
	plain, typed := read(false), read(true)
	var isTyped []bool
	for line := range strings.Lines(strings.Join(typed.bodies, "\n")) {
		isTyped = append(isTyped, strings.Contains(line, "weir-typed:"))
	}
	hasSameRecords := slices.Equal(typed.lines, plain.lines) && slices.EqualFunc(typed.positions, plain.positions, slices.Equal)
	if !hasSameRecords || len(typed.bodies) != 1 || !slices.Equal(isTyped, []bool{true, false, true}) {
		t.Errorf("got %q, want one block like %q with types in the first and the last row", typed.bodies, plain.bodies)
	}
}

func TestListAboveRecordMaxBecomesAnArray(t *testing.T) {
	long := "[" + strings.Repeat("[-1,2],", 200) + "[3,4]]"
	for list, wantArrays := range map[string]int{long: 1, "[[1,2]]": 0, long[:len(long)-1] + ",[5]]": -1, long[:len(long)-1] + ",[5,null]]": -1} {
		rows := parquet.NewEncoding([]connector.Column{{Name: "s", Type: "struct(a tinyint[][])"}, {Name: "b", Type: "blob"}}).NewRowBuffer()
		line := `{"s":{"a":` + list + `},"b":"x"}`
		for range 2 {
			if err := rows.Add([]byte(line), nil); err != nil {
				t.Fatal(err)
			}
		}
		tap := newParquetTaps(t, taptest.Must(rows.Finish()), text.WithBuffers(text.Config{RecordMax: 1000}, text.AllBuffers))["file"].SkipHistory(nil)
		got := readBinaryPartition(t, tap, taptest.Must(tap.Partitions(t.Context()))[0], nil)
		if wantArrays < 0 {
			if !strings.Contains(taptest.ErrorMessage(got.err), "record-max") {
				t.Errorf("%.20s is no array, but got %v", list[len(list)-20:], got.err)
			}
		} else if !slices.Equal(got.lines, []string{line, line}) || strings.Count(got.bodies[1], "weir-buffer:") != 1+wantArrays {
			t.Errorf("%.20s: got %.200q, %v, want %d arrays", list, got.bodies, got.err, wantArrays)
		}
	}
}
