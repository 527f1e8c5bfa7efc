package parquet

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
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
