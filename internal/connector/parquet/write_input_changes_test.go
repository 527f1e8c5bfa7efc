package parquet

import (
	"bytes"
	"log/slog"
	"testing"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/taptest"
)

// describeInput returns the description of a file with the given columns. With isLegacy, it has no logical types.
func describeInput(t *testing.T, columns string, isLegacy bool) connector.InputTable {
	file := fileWithRows(t, columns, "{}")
	meta, footerOffset, err := pqfile.ReadFooter[format.FileMetaData](bytes.NewReader(file), int64(len(file)))
	if err != nil {
		t.Fatal(err)
	}
	for i := range meta.Schema {
		if isLegacy {
			meta.Schema[i].LogicalType = format.LogicalType{}
		}
	}
	file = taptest.Must(pqfile.AppendFooter(bytes.Clone(file[:footerOffset]), meta))
	return taptest.Must(NewReader(Input{File: bytes.NewReader(file), Name: "in", Size: int64(len(file))}).Describe())[0]
}

// chosenTypes returns the columns of a sink with `types: input`. earlier has those of its existing output, if any.
func chosenTypes(t *testing.T, earlier, line string, inputs ...connector.InputTable) string {
	e := NewInputEncoding(nil)
	if earlier != "" {
		if err := e.RestoreSchema(NewEncoding(columnsOf(earlier)).Schema()); err != nil {
			t.Fatal(err)
		}
	}
	if err := e.ChooseSchema([][]byte{[]byte(line)}, nil, inputs, slog.New(slog.DiscardHandler)); err != nil {
		return err.Error()
	}
	if err := e.NewRowBuffer().Add([]byte(line), nil); err != nil {
		return err.Error()
	}
	return e.(*fileEncoding).root.TypeName()
}

func TestLegacyTimestampsAreInstants(t *testing.T) {
	const local, utc = "a timestamp; b struct(c timestamp(3))[]", "a timestamptz; b struct(c timestamptz(3))[]"
	const wantLocal, wantUTC = "struct(a timestamp, b struct(c timestamp(3))[])", "struct(a timestamptz, b struct(c timestamptz(3))[])"
	const line = `{"a":"2026-01-02 03:04:05","b":[{"c":"2026-01-02 03:04:05"}]}`
	legacy, modernLocal, modernUTC := describeInput(t, local, true), describeInput(t, local, false), describeInput(t, utc, false)
	for name, c := range map[string]struct {
		inputs        []connector.InputTable
		earlier, want string
	}{
		"alone":                 {[]connector.InputTable{legacy, legacy}, "", wantUTC},
		"logical type":          {[]connector.InputTable{modernLocal}, "", wantLocal},
		"before an instant":     {[]connector.InputTable{legacy, modernUTC}, "", wantUTC},
		"after an instant":      {[]connector.InputTable{modernUTC, legacy}, "", wantUTC},
		"before a local time":   {[]connector.InputTable{legacy, modernLocal}, "", wantLocal},
		"after a local time":    {[]connector.InputTable{modernLocal, legacy}, "", wantLocal},
		"existing local output": {[]connector.InputTable{legacy}, local, wantLocal},
		"existing UTC output":   {[]connector.InputTable{legacy}, utc, wantUTC},
	} {
		if got := chosenTypes(t, c.earlier, line, c.inputs...); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
	// A data directory stores the digest of Schema, so a change would make an update start over.
	if !bytes.Equal(legacy.Schema, modernLocal.Schema) {
		t.Errorf("the legacy schema is %s, want %s as in release 0.10.0", legacy.Schema, modernLocal.Schema)
	}
}

func TestSumsAreWidened(t *testing.T) {
	for _, c := range []struct{ input, earlier, sum, want string }{
		{"tinyint", "", "300", "bigint"}, {"uinteger", "", "5000000000", "bigint"}, {"ubigint", "", "1", "ubigint"},
		{"real", "", "0.30000000000000004", "double"}, {"double", "", "3", "double"}, {"decimal(4,2)", "", "1234.5", "decimal(38,2)"},
		{"text", "", "3", "bigint"}, {"tinyint", "n tinyint; key tinyint", "3", "tinyint"},
	} {
		input := describeInput(t, "n "+c.input+"; key tinyint", false)
		input.Sums = []string{"n"}
		if got, want := chosenTypes(t, c.earlier, `{"n":`+c.sum+`,"key":1}`, input), "struct(n "+c.want+", key tinyint)"; got != want {
			t.Errorf("%+v: got %s, want %s", c, got, want)
		}
	}
}
