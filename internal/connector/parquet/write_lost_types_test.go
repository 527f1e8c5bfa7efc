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
)

// fileWithArrowTypes returns a file whose metadata has a type for each column that Parquet's schema cannot express, except
// for those named plain and utc.
func fileWithArrowTypes(t *testing.T) []byte {
	file := fileWithRows(t, "waited bigint; zoned timestamptz; utc timestamptz; kind text; plain text; nested struct(d bigint)[]; period bigint; "+
		"rank text; zones timestamptz[]", "{}")
	schema, _, err := openTable(sectionOf(file), "in")
	if err != nil {
		t.Fatal(err)
	}
	column := func(name string) *tableField { return schema.root.child(name, 0) }
	duration := arrowStorage{id: arrowDuration, parameters: [3]int32{2}}
	column("waited").arrow.arrowStorage, column("nested").firstLeaf().arrow.arrowStorage = duration, duration
	column("zoned").arrow.timeZone = "Europe/Berlin"
	column("kind").arrow.dictionary = arrowDictionary{indexBits: 8, isSigned: true}
	column("rank").arrow.dictionary = arrowDictionary{indexBits: 8, isSigned: true, isOrdered: true}
	column("zones").firstLeaf().arrow.timeZone = "Asia/Tokyo"
	column("plain").arrow.id = arrowLargeUTF8
	column("period").arrow.metadata = []keyValue{{arrowExtensionPrefix + "name", "pandas.period"}}

	meta, footerOffset, err := readFooter[format.FileMetaData](bytes.NewReader(file), int64(len(file)))
	if err != nil {
		t.Fatal(err)
	}
	meta.KeyValueMetadata = []format.KeyValue{
		{Key: arrowSchemaKey, Value: encodeArrowSchema(schema.root, nil)},
		{Key: pandasKey, Value: `{"columns":[],"index_columns":[{"kind":"range","name":"row","start":0,"stop":1,"step":1}]}`},
	}
	return taptest.Must(appendFooter(bytes.Clone(file[:footerOffset]), meta))
}

func TestTypesThatCannotBeKeptAreRejectedOrReported(t *testing.T) {
	file := fileWithArrowTypes(t)
	for _, c := range []struct {
		selected        []string
		overrides, line string
		want            []string
		rejected        string
	}{
		{nil, "", `{"row":0,"waited":1}`, nil, `"waited" has a duration`},
		{[]string{"nested"}, "", "{}", nil, `"nested" has a duration`},
		{[]string{"period"}, "", "{}", nil, `"period" has a pandas.period`},
		{[]string{"rank"}, "", "{}", nil, `"rank" has a categorical with an order`},
		{[]string{"kind", "zoned", "zones"}, "", "{}", []string{`column=zones type="timestamp in Asia/Tokyo"`}, ""},
		{nil, "waited bigint; nested json; period bigint; rank text", "{}", nil, `has the index "row"`},
		{nil, "", `{"plain":"a role has picked this column"}`, nil, ""},
		{nil, "zoned timestamptz; waited bigint", `{"row":0,"zoned":null,"waited":1}`, nil, ""},
		{[]string{"WAITED"}, "", "{}", nil, `"WAITED" has a duration`},
	} {
		inputs := taptest.Must(NewReader(Input{File: bytes.NewReader(file), Size: int64(len(file)), Columns: c.selected}).Describe())
		var log bytes.Buffer
		err := NewInputEncoding(columnsOf(c.overrides)).ChooseSchema([][]byte{[]byte(c.line)}, append(inputs, inputs...), slog.New(slog.NewTextHandler(&log, nil)))
		got := regexp.MustCompile(`column=\w+( type=("[^"]*"|\S+))?`).FindAllString(log.String(), -1)
		if (err == nil) != (c.rejected == "") || !strings.Contains(fmt.Sprint(err), c.rejected) || !slices.Equal(got, c.want) {
			t.Errorf("%+v: got %q and %v", c, got, err)
		}
	}
}

func TestTimeZonesAndCategoricalsAreKept(t *testing.T) {
	file := fileWithArrowTypes(t)
	inputs := taptest.Must(NewReader(Input{File: bytes.NewReader(file), Size: int64(len(file)), Columns: []string{"zoned", "kind", "plain"}}).Describe())
	chosen, resumed := NewInputEncoding(nil), NewInputEncoding(nil)
	if err := chosen.ChooseSchema(nil, inputs, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	if err := resumed.RestoreSchema(chosen.Schema()); err != nil {
		t.Fatal(err)
	}
	rows := resumed.NewRowBuffer()
	if err := rows.Add([]byte(`{"kind":"a"}`)); err != nil {
		t.Fatal(err)
	}
	part := taptest.Must(rows.Finish())
	var joined bytes.Buffer
	if err := resumed.Join(&joined, []*io.SectionReader{sectionOf(part), sectionOf(part)}); err != nil {
		t.Fatal(err)
	}
	got := taptest.Must(NewReader(Input{File: bytes.NewReader(joined.Bytes()), Size: int64(joined.Len())}).Describe())[0].LostTypes
	if want := "map[kind:categorical zoned:timestamp in Europe/Berlin]"; fmt.Sprint(got) != want {
		t.Errorf("the file has the Arrow types %v, want %s", got, want)
	}
}

func TestFileWithoutSlicesGetsColumnsOfAnyType(t *testing.T) {
	file := fileWithArrowTypes(t)
	inputs := taptest.Must(NewReader(Input{File: bytes.NewReader(file), Size: int64(len(file))}).Describe())
	if err := new(sliceEncoding).ChooseSchema(nil, inputs, slog.New(slog.DiscardHandler)); err != nil {
		t.Error(err)
	}
}
