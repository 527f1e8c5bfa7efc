package parquet

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

// fileWithRows returns a Parquet file with the declared columns, as in "a bigint; b text".
func fileWithRows(t *testing.T, columns string, lines ...string) []byte {
	rows := NewEncoding(columnsOf(columns)).NewRowBuffer()
	for _, line := range lines {
		if err := rows.Add([]byte(line), nil); err != nil {
			t.Fatal(err)
		}
	}
	return taptest.Must(rows.Finish())
}

func TestTextThatIsNotUTF8IsRejected(t *testing.T) {
	// A blob has the same pages as text, so only the footer needs to change.
	blobs := fileWithRows(t, "n bigint; s blob", `{"n":1,"s":"a\\xFFb"}`)
	meta, start, err := pqfile.ReadFooter[format.FileMetaData](bytes.NewReader(blobs), int64(len(blobs)))
	if err != nil {
		t.Fatal(err)
	}
	meta.Schema[2].LogicalType.Value = new(format.StringType)
	file := taptest.Must(pqfile.AppendFooter(blobs[:start], meta))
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

const inexactColumns = "fine double; nan real; nested struct(x double)[]; long decimal(38,18); short decimal(38,18); word text"

const inexactRow = `{"fine":1.5,"nan":"NaN","nested":[{"x":"-Infinity"}],"long":1.234567890123456789,"short":1.25,"word":"NaN"}`

func TestTypesAreCheckedForTheFileAndForEachInexactColumn(t *testing.T) {
	file := fileWithRows(t, inexactColumns, "{}", inexactRow, inexactRow)
	for rejected, want := range map[string]struct {
		checked string
		rows    int
	}{"": {"all nan nested long", 3}, "all": {"all", 0}, "long": {"all nan nested long", 1}} {
		var checked []string
		rejection := &stream.ConfigError{Err: errors.New("planted")}
		cfg := text.WithTypeCheck(text.Config{}, func(_ string, schema []byte, hasInexactValue bool) error {
			subject := "all"
			if hasInexactValue {
				subject = coltype.ColumnsOf(connector.InputTable{Schema: schema})[0].Name
			}
			if checked = append(checked, subject); subject == rejected {
				return rejection
			}
			return nil
		})
		lines, err := io.ReadAll(NewReader(Input{File: bytes.NewReader(file), Size: int64(len(file)), Text: cfg}))
		rows := bytes.Count(lines, []byte("\n"))
		if strings.Join(checked, " ") != want.checked || rows != want.rows || errors.Is(err, rejection) != (rejected != "") {
			t.Errorf("rejecting %q: checked %q, got %d rows and %v, want %+v", rejected, checked, rows, err, want)
		}
	}
}

func TestNaNThatMayLoseItsTypeIsRejected(t *testing.T) {
	file := fileWithRows(t, inexactColumns, "{}", inexactRow)
	for _, c := range []struct {
		fields text.FunctionFields
		want   string
	}{
		{text.FunctionFields{All: true}, `"nan" has the value NaN,`},
		{text.FunctionFields{Names: []string{"nested"}}, `"nested" has the value -Infinity,`},
		{text.FunctionFields{Names: []string{"fine", "long", "word"}}, "<nil>"},
	} {
		cfg := text.WithFunctionFields(text.Config{}, c.fields)
		lines, err := io.ReadAll(NewReader(Input{File: bytes.NewReader(file), Size: int64(len(file)), Text: cfg}))
		if !strings.Contains(fmt.Sprint(err), c.want) || bytes.Contains(lines, []byte("NaN")) != (err == nil) {
			t.Errorf("%+v: got %s and %v, want %s", c.fields, lines, err, c.want)
		}
	}
}

func TestExceedsDouble(t *testing.T) {
	for number, want := range map[string]bool{
		"0.000000000000000000": false, "-1.250000000000000000": false, "0.000000000000000001": false, "100000000000000000000": false,
		"0.300000000000000040": false, "9007199254740992": false, "9007199254740992.00": false,
		"9007199254740993": true, "-1.234567890123456789": true, "0.100000000000000001": true,
	} {
		if got := exceedsDouble([]byte(number)); got != want {
			t.Errorf("exceedsDouble(%s) = %v, want %v", number, got, want)
		}
	}
}
