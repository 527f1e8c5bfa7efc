package parquet

import (
	"bytes"
	"io"
	"log/slog"
	"regexp"
	"slices"
	"testing"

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
