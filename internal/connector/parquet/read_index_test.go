package parquet

import (
	"bytes"
	"io"
	"testing"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
)

func TestNamedRangeIndexIsRead(t *testing.T) {
	group := fileWithRows(t, "n bigint", `{"n":1}`, `{"n":2}`)
	var joined bytes.Buffer
	if err := NewEncoding(columnsOf("n bigint")).Join(&joined, []*io.SectionReader{pqfile.SectionOf(group), pqfile.SectionOf(group)}); err != nil {
		t.Fatal(err)
	}
	meta, footerOffset, err := pqfile.ReadFooter[format.FileMetaData](bytes.NewReader(joined.Bytes()), int64(joined.Len()))
	if err != nil {
		t.Fatal(err)
	}
	meta.KeyValueMetadata = []format.KeyValue{
		{Key: "pandas", Value: `{"columns":[],"index_columns":[{"kind":"range","name":"id","start":40,"stop":0,"step":-10}]}`},
	}
	file := taptest.Must(pqfile.AppendFooter(joined.Bytes()[:footerOffset], meta))
	secondGroup := meta.RowGroups[1].Columns[0].MetaData.DataPageOffset
	reads := text.WithRangeIndex(text.Config{}, text.ReadRangeIndex)
	for _, c := range []struct {
		in   Input
		want string
	}{
		{Input{Columns: []string{"id", "n"}}, `{"id":40,"n":1} {"id":30,"n":2} {"id":20,"n":1} {"id":10,"n":2} `},
		{Input{Columns: []string{"id"}, First: secondGroup}, `{"id":20} {"id":10} `},
		{Input{First: secondGroup}, `{"n":1} {"n":2} `},
		{Input{First: secondGroup, Text: reads}, `{"n":1,"id":20} {"n":2,"id":10} `},
		{Input{First: secondGroup, Text: reads, Columns: []string{"n"}}, `{"n":1} {"n":2} `},
	} {
		c.in.File, c.in.Size = bytes.NewReader(file), int64(len(file))
		lines := taptest.Must(io.ReadAll(NewReader(c.in)))
		if got := string(bytes.ReplaceAll(lines, []byte("\n"), []byte(" "))); got != c.want {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}
