package parquet

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
)

// fileWithRows returns a Parquet file with the declared columns, as in "a bigint; b text".
func fileWithRows(t *testing.T, columns string, lines ...string) []byte {
	rows := NewEncoding(columnsOf(columns)).NewRowBuffer()
	for _, line := range lines {
		if err := rows.Add([]byte(line)); err != nil {
			t.Fatal(err)
		}
	}
	return taptest.Must(rows.Finish())
}

func TestTextThatIsNotUTF8IsRejected(t *testing.T) {
	// A blob has the same pages as text, so only the footer needs to change.
	blobs := fileWithRows(t, "n bigint; s blob", `{"n":1,"s":"a\\xFFb"}`)
	meta, start, err := readFooter[format.FileMetaData](bytes.NewReader(blobs), int64(len(blobs)))
	if err != nil {
		t.Fatal(err)
	}
	meta.Schema[2].LogicalType.Value = new(format.StringType)
	file := taptest.Must(appendFooter(blobs[:start], meta))
	for _, c := range []struct {
		in   Input
		want string
	}{
		{Input{}, `not UTF-8 in the column "s"`},
		{Input{Columns: []string{"n"}}, `{"n":1}`},
		{Input{Text: text.Config{Encoding: "utf-8"}}, `{"n":1,"s":"a`},
	} {
		c.in.File, c.in.Size = bytes.NewReader(file), int64(len(file))
		rows, err := io.ReadAll(NewReader(c.in))
		if got := fmt.Sprint(string(rows), err); !strings.Contains(got, c.want) || err != nil && len(rows) > 0 {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}

func TestInexactValuesAreReportedOncePerColumn(t *testing.T) {
	const row = `{"fine":1.5,"nan":"NaN","nested":[{"x":"-Infinity"}],"long":1.234567890123456789,"short":1.25,"word":"NaN"}`
	file := fileWithRows(t, "fine double; nan real; nested struct(x double)[]; long decimal(38,18); short decimal(38,18); word text", "{}", row, row)
	for _, c := range []struct {
		fields text.FunctionFields
		want   []string
	}{
		{text.FunctionFields{All: true}, []string{"column=nan", "column=nested", "column=long"}},
		{text.FunctionFields{Names: []string{"long", "fine"}}, []string{"column=long"}},
		{text.FunctionFields{}, nil},
	} {
		var log bytes.Buffer
		cfg := text.WithFunctionFields(text.WithSharedWarnings(text.Config{Log: slog.New(slog.NewTextHandler(&log, nil))}), c.fields)
		for range 2 {
			taptest.Must(io.ReadAll(NewReader(Input{File: bytes.NewReader(file), Size: int64(len(file)), Text: cfg})))
		}
		if got := regexp.MustCompile(`column=\w+`).FindAllString(log.String(), -1); !slices.Equal(got, c.want) {
			t.Errorf("%+v: got warnings of %q, want %q", c.fields, got, c.want)
		}
	}
}
