package parquet

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"

	"weir/internal/base/jsonl"
	"weir/internal/connector"
	"weir/internal/connector/parquet/coltype"
	"weir/stream"
)

// maxInferredFields equals the limit of package coltype.
const maxInferredFields = 2000

func inferredEncoding(lines ...string) connector.FileEncoding {
	e := NewEncoding(nil)
	var first [][]byte
	for _, line := range lines {
		first = append(first, []byte(line))
	}
	e.InferSchema(first, nil)
	return e
}

func encodeFile(t testing.TB, rows connector.RowBuffer, lines ...string) []byte {
	t.Helper()
	for _, line := range lines {
		if err := rows.Add([]byte(line), nil); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
	}
	file, err := rows.Finish()
	if err != nil {
		t.Fatal(err)
	}
	return file
}

func joinFiles(files ...[]byte) ([]byte, error) {
	var sections []*io.SectionReader
	for _, f := range files {
		sections = append(sections, io.NewSectionReader(bytes.NewReader(f), 0, int64(len(f))))
	}
	var out bytes.Buffer
	err := NewEncoding(nil).Join(&out, sections)
	return out.Bytes(), err
}

func readLines(file []byte, columns ...string) (string, error) {
	text, err := io.ReadAll(NewReader(Input{File: bytes.NewReader(file), Name: "f", Size: int64(len(file)), Columns: columns}))
	return string(text), err
}

func wantLines(t *testing.T, file []byte, want ...string) {
	t.Helper()
	if got, err := readLines(file); err != nil || got != strings.Join(want, "\n")+"\n" {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}

// nestedRows are rows that are read back exactly as they were written.
var nestedRows = []string{
	`{"n":1,"s":"a\n\"é","o":{"l":[[1,null],[],null],"b":true},"m":[{"x":1.5,"y":["p","q"]},null,{"x":null,"y":[]}],"j":1}`,
	`{"n":null,"s":"","o":null,"m":[],"j":{"k":[]}}`,
	`{"n":-9223372036854775808,"s":null,"o":{"l":null,"b":false},"m":null,"j":"1"}`,
}

// conversions lists a column type, an input value, and how that value is read back, or "" if it does not fit the type.
var conversions = [][3]string{
	{"boolean", `"true"`, "true"}, {"boolean", "1", ""},
	{"integer", "-2147483648", "-2147483648"}, {"integer", "2147483648", ""},
	{"BIGINT", `"200"`, "200"}, {"bigint", "1.20e2", "120"}, {"bigint", "1.5", ""}, {"bigint", `""`, ""}, {"bigint", "9223372036854775808", ""},
	{"double", "3", "3.0"}, {"double", "1e999", ""}, {"float", "16777217", "16777217.0"},
	{"real", "16777217", "16777216.0"}, {"real", "1e39", ""}, {"real[]", `[0.5,null,"-2"]`, "[0.5,null,-2.0]"},
	{"decimal(5,2)", "-0.05", "-0.05"}, {"decimal(5,2)", "1000", ""}, {"decimal(5,2)", "0.001", ""},
	{"decimal(38, 1)", "-12345678901234567890123.5", "-12345678901234567890123.5"},
	{"text", "12", `"12"`}, {"json", `[1, {}]`, "[1,{}]"},
	{"date", `"1969-12-31"`, `"1969-12-31"`}, {"date", `"2026-02-30"`, ""},
	{"timestamp", `"2026-01-02T03:04:05.5+01:00"`, `"2026-01-02 02:04:05.5"`}, {"timestamp", "5", ""},
	{"timestamptz", `"1969-01-02 03:04:05.000001+00"`, `"1969-01-02 03:04:05.000001+00"`},
	{"struct(a decimal(3,1), B text[])[]", `[{"B":["x"]}]`, `[{"a":null,"B":["x"]}]`}, {"text[]", `"x"`, ""},
}

func TestDeclaredTypes(t *testing.T) {
	for _, c := range conversions {
		rows := NewEncoding([]connector.Column{{Name: "v", Type: c[0]}}).NewRowBuffer()
		err := rows.Add([]byte(`{"other":[1],"v":`+c[1]+"}"), nil)
		if (err != nil) != (c[2] == "") {
			t.Errorf("%s as %s: %v", c[1], c[0], err)
		} else if err == nil {
			wantLines(t, encodeFile(t, rows), `{"v":`+c[2]+"}")
		}
	}
	for _, name := range []string{"", "list", "struct", "decimal", "decimal(77,0)", "struct()", "struct(a int, a int)", "struct((a int)", "x[]"} {
		if coltype.CheckType(name) == nil {
			t.Errorf("the type %q is accepted", name)
		}
	}
}

func TestInferenceLosesNothing(t *testing.T) {
	deep := strings.Repeat("[", 300) + strings.Repeat("]", 300)
	wide := `{"k":0`
	for i := range maxInferredFields + 1 {
		wide += fmt.Sprintf(`,"k%d":1`, i)
	}
	for _, values := range [][]string{{"18446744073709551615"}, {"{}"}, {"[]"}, {"null"}, {deep}, {wide + "}"}} {
		var lines []string
		for _, v := range values {
			lines = append(lines, `{"v":`+v+"}")
		}
		restored := NewEncoding(nil)
		if err := restored.RestoreSchema(inferredEncoding(lines...).Schema()); err != nil {
			t.Fatal(err)
		}
		wantLines(t, encodeFile(t, restored.NewRowBuffer(), lines...), lines...)
	}
	if e := inferredEncoding("text", "[1]", "{}"); e.Schema() != nil || e.NewRowBuffer().Add([]byte("{}"), nil) == nil {
		t.Error("columns were learned without a row")
	}
}

func TestRejectedLineIsRolledBack(t *testing.T) {
	rows := inferredEncoding(nestedRows...).NewRowBuffer()
	var want []string
	for line, wantErr := range map[string]string{
		`{"s":"x","n":"1"}`:              `.n is "1", but the first rows gave it the type bigint`,
		`{"n":1,"o":{"l":[[1,2.5]]}}`:    ".o.l[][] is 2.5",
		`{"m":[{"x":9007199254740993}]}`: ".m[].x is 9007199254740993",
		`{"n":1,"o":{"new":1}}`:          ".o.new is not among the columns",
		`{"n":1,"n":2}`:                  ".n twice",
		`{"s":1}`:                        "type text",
		`{"n":1,}`:                       "not a JSON object",
		`{"n":1}{"n":2}`:                 "not a JSON object",
	} {
		if err := rows.Add([]byte(line), nil); err == nil || !strings.Contains(err.Error(), wantErr) {
			t.Errorf("%s: got %v, want %s", line, err, wantErr)
		}
		want = append(want, nestedRows[len(want)%len(nestedRows)])
		if err := rows.Add([]byte(want[len(want)-1]), nil); err != nil {
			t.Fatal(err)
		}
	}
	file := encodeFile(t, rows, ` { "new" : null , "\u006e" : 2 } `)
	wantLines(t, file, append(want, `{"n":2,"s":null,"o":null,"m":null,"j":null}`)...)
}

func TestJoin(t *testing.T) {
	e := inferredEncoding(nestedRows...)
	file := encodeFile(t, e.NewRowBuffer())
	for _, line := range nestedRows {
		var err error
		if file, err = joinFiles(file, encodeFile(t, e.NewRowBuffer(), line)); err != nil {
			t.Fatal(err)
		}
	}
	wantLines(t, file, nestedRows...)
	for _, other := range [][]byte{[]byte(nestedRows[0]), encodeFile(t, inferredEncoding(`{"n":1}`).NewRowBuffer(), `{"n":1}`)} {
		if _, err := joinFiles(other, file); stream.ExitCode(err) != 65 {
			t.Errorf("joining another file: %v", err)
		}
	}
}

// Only valid JSON is accepted, and each accepted line can be read back as a row.
func FuzzRows(f *testing.F) {
	for _, line := range nestedRows {
		f.Add(nestedRows[0], line, "struct(l int[][], b decimal(20,2))")
	}
	f.Fuzz(func(t *testing.T, first, line, typ string) {
		for _, e := range []connector.FileEncoding{inferredEncoding(first), NewEncoding([]connector.Column{{Name: "o", Type: typ}})} {
			rows := e.NewRowBuffer()
			if rows.Add([]byte(line), nil) != nil {
				continue
			}
			got, err := readLines(encodeFile(t, rows))
			if err != nil || !json.Valid([]byte(got)) || !json.Valid(jsonl.Trim([]byte(line))) {
				t.Fatalf("%q is read as %q, %v", line, got, err)
			}
		}
	})
}

// A file without rows needs no known columns, and can be joined with rows that have any columns.
func TestFileWithoutRows(t *testing.T) {
	empty := encodeFile(t, NewEncoding(nil).NewRowBuffer())
	if got, err := readLines(empty); got != "" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
	file, err := joinFiles(empty, encodeFile(t, inferredEncoding(nestedRows...).NewRowBuffer(), nestedRows...))
	if err != nil {
		t.Fatal(err)
	}
	wantLines(t, file, nestedRows...)
}

func TestAdoptedRealColumnRoundsNothing(t *testing.T) {
	file := encodeFile(t, NewEncoding([]connector.Column{{Name: "v", Type: "real"}}).NewRowBuffer(), `{"v":1}`)
	e := new(fileEncoding)
	schema, err := e.SchemaOf("f", io.NewSectionReader(bytes.NewReader(file), 0, int64(len(file))))
	if err != nil || e.RestoreSchema(schema) != nil {
		t.Fatalf("cannot adopt %s: %v", schema, err)
	}
	for number, want := range map[string]bool{
		"0": true, "0.1": true, "0.10000000149011612": true, "16777217": false, "0.123456789": false, "1e-60": false,
	} {
		if err := e.NewRowBuffer().Add([]byte(`{"v":`+number+"}"), nil); (err == nil) != want {
			t.Errorf("%s: got %v, want it to fit: %v", number, err, want)
		}
	}
}
