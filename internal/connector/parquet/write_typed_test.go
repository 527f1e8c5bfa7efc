package parquet

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"math"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/parquet/pqslice"
	"weir/internal/connector/taptest"
	"weir/internal/record/docbuffer"
)

// typedPattern matches a typed value in a test: the end of its reference in angle brackets, as in <Dp|2026-01-02>.
var typedPattern = regexp.MustCompile(`<([^>]*)>`)

// typedLines is linesWithBuffers for values that may be typed.
func typedLines(values string) ([][]byte, *docbuffer.Set) {
	marker := docbuffer.NewMarker(1)
	lines, buffers := linesWithBuffers(typedPattern.ReplaceAllString(values, string(marker[:])+`$1"`))
	buffers.Add(new(marker.Buffer()))
	return lines, buffers
}

// writeWidening writes values as a finite run does. The first sampleSize of them choose the columns.
func writeWidening(e connector.FileEncoding, values string, sampleSize int, inputs ...connector.InputTable) ([]byte, error) {
	lines, buffers := typedLines(values)
	current := e.(connector.WideningEncoding)
	current.AllowWidening()
	if err := e.ChooseSchema(lines[:min(sampleSize, len(lines))], buffers, inputs, slog.New(slog.DiscardHandler)); err != nil {
		return nil, err
	}
	all := []connector.RowBuffer{current.NewRowBuffer()}
	for _, line := range lines {
		err := all[len(all)-1].Add(line, buffers)
		if err != nil {
			if current, err = current.Widened(line, buffers); err == nil {
				all = append(all, current.NewRowBuffer())
				err = all[len(all)-1].Add(line, buffers)
			}
		}
		if err != nil {
			return nil, err
		}
	}
	return current.FinishTogether(all)
}

// arrowTypeInFile returns the type of a file's first column, followed by each zone and fixed size that Arrow's metadata states.
func arrowTypeInFile(file []byte) string {
	meta, _, _ := pqfile.ReadFooter[pqfile.Footer](bytes.NewReader(file), int64(len(file)))
	root := taptest.Must(pqfile.TypeOfFile(meta.Schema))
	root.SetTraits("", pqslice.TraitsByPath(meta.Schema, meta.KeyValues))
	description := root.Fields[0].TypeName()
	root.Contains(func(f *coltype.Field) bool {
		if f.Arrow.TimeZone != "" {
			description += " in " + f.Arrow.TimeZone
		}
		if f.Arrow.Length > 0 {
			description += fmt.Sprint(" of ", f.Arrow.Length)
		}
		return false
	})
	return description
}

// Each case must give the same file whether its values are all in the sample or come late, unless it is only early.
func TestTypedValuesChooseTheirColumns(t *testing.T) {
	for _, c := range []struct {
		values, wantType, read string
		isOnlyEarly            bool
	}{
		{values: "<Nq2=1.5> <Np|1E+3> <Np|0.125> 7", wantType: "decimal(38,3)", read: "1.500,1000.000,0.125,7.000"},
		{values: "<Nq2=1.5>", wantType: "decimal(38,2)", read: "1.50"},
		{values: "7 <Np|2>", wantType: "decimal(38,0)", read: "7,2"},
		{values: "null <Dp|2026-01-02> <Dg|infinity>", wantType: "date", read: `null,"2026-01-02","infinity"`},
		{values: "<TpEurope/Berlin|2026-01-02T03:04:05+01:00> <TpEurope/Berlin,pandas|2026-07-02T03:04:05.123456789+02:00>",
			wantType: "timestamptz(9) in Europe/Berlin", read: `"2026-01-02 02:04:05+00","2026-07-02 01:04:05.123456789+00"`},
		{values: "<Tp|1890-01-02T03:04:05-00:53:28>", wantType: "timestamptz", read: `"1890-01-02 03:57:33+00"`},
		{values: "<Tp|2026-01-02T03:04:05.500000>", wantType: "timestamp", read: `"2026-01-02 03:04:05.5"`},
		{values: "<tp|03:04:05>", wantType: "time", read: `"03:04:05"`},
		{values: "<tp|03:04:05+02:00>", wantType: "text", read: `"03:04:05+02:00"`},
		{values: "<Pp|-P1DT0.5S> <PqP0DT2S=2000> <Pz|P1YT1H1M>", wantType: "duration(1µs)", read: "-86400500000,2000000,31539660000000"},
		{values: "<Up|00000000-0000-0000-0000-000000000001>", wantType: "uuid", read: `"00000000-0000-0000-0000-000000000001"`},
		{values: "1 <Fg=2> <Fq|NaN>", wantType: "double", read: `1.0,2.0,"NaN"`},
		{values: "1 2.0", wantType: "double", read: `1.0,2.0`},
		{values: `<Bq|\\xFFa> <Bg|\\x00ff> BYTES`, wantType: "blob", read: `"\\xFFa","\\x00\\xFF","\\xFFa"`},
		{values: "{} {<Lp|1>:<Dp|2026-01-02>}", wantType: "map(key bigint, value date)", read: `{},{"1":"2026-01-02"}`},
		{values: `{<Lp|1>:1,"a":2}`, wantType: "map(key text, value bigint)", read: `{"1":1,"a":2}`},
		{values: "<Epm:Color:RED=1> <Epm:Color:BLUE=2>", wantType: "bigint", read: "1,2"},
		{values: `<Dp|2026-01-02> "soon"`, wantType: "text", read: `"2026-01-02","soon"`, isOnlyEarly: true},
		{values: "<Tp|2026-01-02T03:04:05> <Tp|2026-01-02T03:04:05+01:00>", wantType: "text",
			read: `"2026-01-02T03:04:05","2026-01-02T03:04:05+01:00"`, isOnlyEarly: true},
		{values: "NANOS", wantType: "timestamp(9)[]", read: `["1970-01-01 00:00:01.000000001",null]`},
		// pyarrow before release 26 rejects a null in a list of a fixed size.
		{values: "FLOATS3 FLOATS3", wantType: "real[] of 3", read: "[1.0,2.0,3.0],[1.0,2.0,3.0]"},
		{values: `{"a":FLOATS3} null`, wantType: "struct(a real[])", read: `{"a":[1.0,2.0,3.0]},null`},
		{values: `{"a":WIDE} {}`, wantType: "struct(a utinyint[][])", read: `{"a":[[1,2,255]]},{"a":null}`},
		{values: `{"a":[TALL,TALL]} {"a":[WIDE],"b":TALL}`, wantType: "struct(a utinyint[][][], b utinyint[][])",
			read: `{"a":[[[1],[2],[255]],[[1],[2],[255]]],"b":null},{"a":[[[1,2,255]]],"b":[[1],[2],[255]]}`},
	} {
		for _, sampleSize := range []int{math.MaxInt, 1} {
			file, err := writeWidening(NewEncoding(nil), c.values, sampleSize)
			if wantsErr := c.isOnlyEarly && sampleSize == 1; wantsErr || err != nil {
				if wantsErr != (err != nil) {
					t.Errorf("%s with a sample of %d: got %v, want an error: %v", c.values, sampleSize, err, wantsErr)
				}
				continue
			}
			read := strings.NewReplacer("}\n{\"v\":", ",", "}\n", "").Replace(strings.TrimPrefix(taptest.Must(readLines(file)), `{"v":`))
			if got := arrowTypeInFile(file); got != c.wantType || read != c.read {
				t.Errorf("%s with a sample of %d: got %s with %s, want %s with %s", c.values, sampleSize, got, read, c.wantType, c.read)
			}
		}
	}
}

func TestValuesOutrankTheInput(t *testing.T) {
	for _, c := range []struct{ input, values, ofJSON, ofFunction string }{
		{"smallint", "1", "smallint", "smallint"},
		{"smallint", "1 70000", "bigint", "bigint"},
		{"smallint[]", "[1.0]", "smallint[]", "double[]"},
		{"real", "1", "real", "bigint"},
		{"real", "<Fq|NaN> 0.5", "real", "real"},
		{"ubigint", "18446744073709551615", "ubigint", "ubigint"},
		{"date", `"2026-01-02"`, "date", "text"},
		{"time(9)", `"00:00:00.000000001"`, "time(9)", "time(9)"},
		{"timestamp(3)", "<Dp|2026-01-02>", "date", "date"},
		{"timestamp(3)", "<Tp|2026-01-02T03:04:05>", "timestamp(3)", "timestamp(3)"},
		{"decimal(9,2)", "<Np|3.30>", "decimal(9,2)", "decimal(9,2)"},
		{"decimal(9,2)", "<Np|3.30> <Np|0.125>", "decimal(38,3)", "decimal(38,3)"},
		{"double", "<Np|3.30>", "decimal(38,2)", "decimal(38,2)"},
		{"double[]", "FLOATS3", "double[]", "real[] of 3"},
		{"json", `"a"`, "json", "json"},
	} {
		for origin, want := range map[connector.RowOrigin]string{connector.RowsFromJSON: c.ofJSON, connector.RowsFromPython: c.ofFunction} {
			input := connector.InputTable{Columns: []connector.Column{{Name: "v", Type: c.input}}, Rows: origin}
			file, err := writeWidening(NewInputEncoding(nil), c.values, 1, input)
			if err != nil {
				t.Errorf("%s for %s: %v", c.values, c.input, err)
			} else if got := arrowTypeInFile(file); got != want {
				t.Errorf("%s for %s, with the origin %d: got %s, want %s", c.values, c.input, origin, got, want)
			}
		}
	}
}

// Without any knowledge of the input, the typed rows of a file give the same columns again.
func TestRowsOfAFileKeepTheirTypes(t *testing.T) {
	const values = `{"a":[<Np|1.50>],"b":{<Dp|2026-01-02>:<Pp|PT1.5S>},"c":<TpAsia/Tokyo|2026-01-02T03:04:05+09:00>,"d":<Fp|NaN>,"e":BYTES}`
	file := taptest.Must(writeWidening(NewEncoding(nil), values, 1))
	r := NewReader(Input{File: bytes.NewReader(file), Size: int64(len(file))})
	line, buffers := r.RowType().Mark(taptest.Must(io.ReadAll(r)), nil)
	e := NewEncoding(nil)
	e.InferSchema([][]byte{line}, buffers)
	rows := e.NewRowBuffer()
	if err := rows.Add(line, buffers); err != nil {
		t.Fatal(err)
	}
	copied := taptest.Must(rows.Finish())
	const want = "struct(a decimal(38,2)[], b map(key date, value duration(1µs)), c timestamptz, d double, e blob) in Asia/Tokyo"
	if got := arrowTypeInFile(copied); got != want || taptest.Must(readLines(copied)) != taptest.Must(readLines(file)) {
		t.Errorf("got %s with %s, want %s with %s", got, taptest.Must(readLines(copied)), want, taptest.Must(readLines(file)))
	}
}

func TestMissingTensorInAFixedColumnKeepsTheShape(t *testing.T) {
	e := encodingOfValues("WIDE")
	file := taptest.Must(joinFiles(encodeValues(t, e, "WIDE"), encodeValues(t, e, "null")))
	if arrow, shaped := arrowTypeInFile(file), typeInFile(t, file); arrow != "utinyint[]" || shaped != "utinyint[] [1 3]" {
		t.Errorf("got %s, which weir takes for %s", arrow, shaped)
	}
}

// A large array spans pages, also when its row is rolled back, and when a late shape makes it nested lists.
func TestLargeArraysSpanPages(t *testing.T) {
	data := make([]uint8, 7*1000*101)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data) // Read never fails.
	large, late := newArray("uint8", data, 7, 1000, 101), newArray("uint8", data[:2], 1, 2, 1)
	buffers := docbuffer.NewSet(large, late)
	row := func(b docbuffer.Buffer, n string) []byte {
		return fmt.Appendf(nil, `{"v":%s,"n":%s}`, b.AppendReference(nil), n)
	}
	e := NewEncoding(nil).(*fileEncoding)
	e.AllowWidening()
	e.InferSchema([][]byte{row(large, "1")}, buffers)
	rows := e.NewRowBuffer().(*rowBuffer)
	for _, n := range []string{"1", "false", "2"} {
		if err := rows.Add(row(large, n), buffers); (err != nil) != (n == "false") {
			t.Fatalf("the row with %s: %v", n, err)
		}
	}
	isTooLarge := func(p encodedPage) bool { return p.uncompressedSize > 3*bufferPageBytes }
	if pages := rows.columns[0].pages; len(pages) < 3 || slices.ContainsFunc(pages, isTooLarge) {
		t.Errorf("got %d pages, some of which may be too large", len(pages))
	}
	wider := taptest.Must(e.Widened(row(late, "3"), buffers))
	last := wider.NewRowBuffer()
	if err := last.Add(row(late, "3"), buffers); err != nil {
		t.Fatal(err)
	}
	got := taptest.Must(readLines(taptest.Must(wider.FinishTogether([]connector.RowBuffer{rows, last}))))
	want := taptest.Must(docbuffer.AppendText(nil, fmt.Appendf(nil, "%s\n%s\n%s\n", row(large, "1"), row(large, "2"), row(late, "3")), buffers))
	if got != string(want) {
		t.Errorf("got %d bytes that start with %.100s, want %d with %.100s", len(got), got, len(want), want)
	}
}

func TestDecimalsThatCannotWidenHaveSpareDigits(t *testing.T) {
	e := NewEncoding(nil)
	lines, buffers := typedLines("<Np|9.5> <Np|0.125>")
	if err := e.ChooseSchema(lines[:1], buffers, nil, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	if err := e.NewRowBuffer().Add(lines[1], buffers); err != nil {
		t.Error(err)
	}
}
