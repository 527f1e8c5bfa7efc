package parquet

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/taptest"
	"weir/internal/failure/reasoncode"
)

// columnsOf parses "a bigint; b text".
func columnsOf(list string) (columns []connector.Column) {
	for column := range strings.SplitSeq(list, "; ") {
		if name, typ, _ := strings.Cut(column, " "); name != "" {
			columns = append(columns, connector.Column{Name: name, Type: typ})
		}
	}
	return columns
}

// chooseSchema returns the columns that e chooses for the lines and inputs, or its error, and what it has logged.
func chooseSchema(e connector.FileEncoding, lines string, inputs ...string) (columns, log string) {
	var tables []connector.InputTable
	for i, input := range inputs {
		tables = append(tables, connector.InputTable{Name: string(rune('A' + i)), Columns: columnsOf(input)})
	}
	var logged bytes.Buffer
	if err := e.ChooseSchema(bytes.Fields([]byte(lines)), nil, tables, slog.New(slog.NewTextHandler(&logged, nil))); err != nil {
		return err.Error(), logged.String()
	}
	return e.(*fileEncoding).root.TypeName(), logged.String()
}

func TestColumnsFollowInput(t *testing.T) {
	for _, c := range []struct {
		name, overrides, lines, want string
		inputs                       []string
	}{
		{"order of the input", "", `{"new":1,"b":null,"a":1}`, "struct(a tinyint, b date, new bigint)", []string{"a tinyint; b date"}},
		{"removed column", "", `{"b":null}`, "struct(b date)", []string{"a tinyint; b date"}},
		{"no rows", "", "", "struct(a tinyint, b date)", []string{"a tinyint; b date"}},
		{"overrides", "z real; a text", `{"a":1,"b":null}`, "struct(a text, b date, z real)", []string{"a tinyint; b date"}},
		{"untyped column", "", `{"b":null,"a":1.5}`, "struct(a double, b date)", []string{"a; b date"}},
		{"filled column", "", `{"a":1.5,"b":null}`, "struct(a double, b null)", []string{"a null; b null"}},
		{"nested fields", "", `{"s":[{"z":1,"y":null}]}`, "struct(s struct(y date, z bigint)[])", []string{"s struct(x text, y date)[]"}},
		{"column of a later file", "", `{"a":1}`, "struct(a tinyint, b date)", []string{"a tinyint", "a tinyint; b date"}},
		{"empty lists", "", `{"a":[]}`, "struct(a date[])", []string{"a null[]", "a date[]"}},
		{"disagreement", "", `{"a":null}`, `the column "a" is timestamp in A, but timestamp(9) in B: choose its type with columns on the sink`,
			[]string{"a timestamp", "a timestamp(9)"}},
		{"settled disagreement", "a bigint", `{"a":1}`, "struct(a bigint)", []string{"a tinyint", "a integer"}},
		{"removed disagreement", "", `{"b":1}`, "struct(b integer)", []string{"a text; b integer", "a date; b integer"}},
	} {
		if got, _ := chooseSchema(NewInputEncoding(columnsOf(c.overrides)), c.lines, c.inputs...); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

func TestInputTypeChangesNoValue(t *testing.T) {
	for _, c := range [][3]string{
		{"tinyint", "128", ""}, {"utinyint", "-1", ""}, {"ubigint", "18446744073709551616", ""}, {"smallint", `"1"`, ""}, {"text", "1", ""},
		{"real", "0.30000000000000004", ""}, {"float16", "0.1", ""}, {"double", `"1"`, ""}, {"double", `"NaN"`, `"NaN"`},
		{"decimal(4,2)", "0.125", ""}, {"decimal(4,2)", `"12.50"`, "12.5"}, {"null[]", "[1]", ""},
		{"timestamp(3)", `"2026-01-02T03:04:05.0001"`, ""}, {"timestamp(9)", `"2263-01-01T00:00:00"`, ""}, {"time", `"24:00:01"`, ""},
		{"timestamptz", `"0044-03-15T12:00:00+00:00_BC"`, `"0044-03-15 (BC) 12:00:00+00"`}, {"date", `"infinity"`, `"infinity"`},
		{"bytea", `"\\x41ff"`, `"A\\xFF"`}, {"bytea", `"A"`, ""}, {"uuid", `"abc"`, ""},
	} {
		e := NewInputEncoding(nil)
		chooseSchema(e, `{"v":null}`, "v "+c[0])
		rows := e.NewRowBuffer()
		switch err := rows.Add([]byte(`{"v":`+strings.ReplaceAll(c[1], "_", " ")+"}"), nil); {
		case c[2] != "" && err == nil:
			wantLines(t, encodeFile(t, rows), `{"v":`+c[2]+"}")
		case c[2] != "" || err == nil:
			t.Errorf("%s as %s: %v", c[1], c[0], err)
		case !strings.HasPrefix(err.Error(), ".v") || !strings.Contains(err.Error(), "columns") || reasoncode.OfDeadLetter(err.Error()) != reasoncode.InferredSchema:
			t.Errorf("%s as %s: the error lacks the column, the remedy or its class: %v", c[1], c[0], err)
		}
	}
}

func TestInputMayHaveMoreColumnsThanAreInferred(t *testing.T) {
	var columns, members []string
	for i := range maxInferredFields + 1 {
		columns, members = append(columns, fmt.Sprintf("c%d tinyint", i)), append(members, fmt.Sprintf(`"c%d":1`, i))
	}
	row := "{" + strings.Join(members, ",") + "}"
	provisional, final := NewInputEncoding(nil), NewInputEncoding(nil)
	provisional.InferSchema([][]byte{[]byte(row)}, nil)
	chooseSchema(final, row, strings.Join(columns, "; "))
	for _, e := range []connector.FileEncoding{provisional, final} {
		wantLines(t, encodeFile(t, e.NewRowBuffer(), row), row)
	}
}

func TestMapKeysKeepTheirTypes(t *testing.T) {
	for key, row := range map[string]string{
		"integer": `{"m":{"1":1,"-2":null}}`, "text": `{"m":{"1":1,"null":2}}`, "double": `{"m":{"NaN":1,"0.5":2}}`,
		"date": `{"m":{"2026-01-02":1}}`, "integer[]": `{"m":{"[1,2]":1,"[]":2}}`,
	} {
		e, root := new(fileEncoding), &coltype.Field{Kind: coltype.KindStruct}
		root.AddField("m", &coltype.Field{Kind: coltype.KindMap, Fields: []*coltype.Field{taptest.Must(coltype.Parse(key, 0)), {Kind: coltype.KindBigint}}})
		e.setSchema(root)
		wantLines(t, encodeFile(t, e.NewRowBuffer(), row, `{"m":{}}`, `{}`), row, `{"m":{}}`, `{"m":null}`)
	}
}

// A resumed sink needs no input, and converts its file when the user has overridden a column.
func TestStoredInputTypesAcceptOverrides(t *testing.T) {
	first := NewInputEncoding(nil)
	chooseSchema(first, `{"n":1,"b":null}`, "n tinyint; b bytea")
	old := encodeFile(t, first.NewRowBuffer(), `{"n":1,"b":"\\x016162"}`)
	second := NewInputEncoding(columnsOf("n bigint"))
	if err := second.RestoreSchema(first.Schema()); err != nil {
		t.Fatal(err)
	}
	var sections []*io.SectionReader
	for _, f := range [][]byte{old, encodeFile(t, second.NewRowBuffer(), `{"n":300,"b":"\\x02"}`)} {
		sections = append(sections, io.NewSectionReader(bytes.NewReader(f), 0, int64(len(f))))
	}
	var joined bytes.Buffer
	if err := second.Join(&joined, sections); err != nil {
		t.Fatal(err)
	}
	wantLines(t, joined.Bytes(), `{"n":1,"b":"\\x01ab"}`, `{"n":300,"b":"\\x02"}`)
}

func TestExistingOutputGivesTypesOfNewFields(t *testing.T) {
	e := NewInputEncoding(nil)
	if err := e.RestoreSchema(NewEncoding(columnsOf("at text; x double; y text")).Schema()); err != nil {
		t.Fatal(err)
	}
	if got, _ := chooseSchema(e, `{"y":null,"x":1,"at":null}`, "at date"); got != "struct(at date, x double, y text)" {
		t.Errorf("got %s", got)
	}
}

func TestInferenceWarnings(t *testing.T) {
	for _, c := range []struct{ lines, input, want, warning string }{
		{`{"a":1.5} {"a":"NaN"}`, "a double", "struct(a double)", ""},
		{`{"a":"-Infinity"} {"a":1}`, "", "struct(a double)", ""},
		{`{"a":"NaN"} {"a":"x"}`, "", "struct(a text)", ""},
		{`{"a":"NaN"} {"a":true}`, "", "struct(a json)", `column=.a reason="it has both true and \"NaN\""`},
		{`{"a":{"b":1}} {"a":{"b":[2]}} {"a":{"b":3}}`, "", "struct(a struct(b json))", `column=.a.b reason="it has both 1 and [2]"`},
		{`{"a":null}`, "", "struct(a json)", "null or empty in all of the first rows"},
		{`{"a":"2026-01-02","b":1,"c":1}`, "a date; b integer; c bigint", "struct(a text, b bigint, c bigint)", ""},
	} {
		got, log := chooseSchema(NewEncoding(nil), c.lines, c.input)
		if got != c.want || !strings.Contains(log, c.warning) || strings.Count(log, "\n") != min(len(c.warning), 1) {
			t.Errorf("%s: got %s and %q, want %s and %q", c.lines, got, log, c.want, c.warning)
		}
	}
}
