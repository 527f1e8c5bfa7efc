package pqslice

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/taptest"
)

// fileWithArrowTypes returns a file whose metadata has a type for each column that Parquet's schema cannot express, except
// for those named plain and utc.
func fileWithArrowTypes(t *testing.T) []byte {
	file := declaredFile(t, "waited bigint; zoned timestamptz; utc timestamptz; kind text; plain text; nested struct(d bigint)[]; period bigint; "+
		"rank text; zones timestamptz[]; pair real[]; span struct(left bigint, right bigint); shape blob", "{}")
	schema, _, err := openTable(pqfile.SectionOf(file), "in")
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
	column("pair").arrow.arrowStorage = arrowStorage{id: arrowFixedList, parameters: [3]int32{2}}
	column("span").arrow.metadata = []pqfile.KeyValue{{Key: extensionMetadataKey, Value: "\xff"}, {Key: extensionNameKey, Value: "pandas.interval"}}
	column("period").arrow.metadata = []pqfile.KeyValue{{Key: arrowExtensionPrefix + "name", Value: "pandas.period"}}

	meta, footerOffset, err := pqfile.ReadFooter[format.FileMetaData](bytes.NewReader(file), int64(len(file)))
	if err != nil {
		t.Fatal(err)
	}
	meta.KeyValueMetadata = []format.KeyValue{
		{Key: arrowSchemaKey, Value: encodeArrowSchema(schema.root, nil)},
		{Key: geoKey, Value: `{"columns":{"shape":{"encoding":"WKB"}}}`},
	}
	return taptest.Must(pqfile.AppendFooter(bytes.Clone(file[:footerOffset]), meta))
}

func describeColumnsOf(file []byte, selected ...string) []connector.InputTable {
	return taptest.Must(NewReader(Input{File: bytes.NewReader(file), Size: int64(len(file)), Columns: selected}).Describe())
}

func TestTypesThatCannotBeKeptAreRejected(t *testing.T) {
	file := fileWithArrowTypes(t)
	for _, c := range []struct {
		selected                  []string
		overrides, line, rejected string
	}{
		{nil, "", `{"waited":1}`, `"waited" has a duration`},
		{[]string{"nested"}, "", `{"nested":[{"d":1}]}`, `"nested" has a duration`},
		{[]string{"period"}, "", "{}", `"period" has a pandas.period`},
		{[]string{"rank"}, "", "{}", `"rank" has a categorical with an order`},
		{[]string{"shape"}, "", "{}", `"shape" has a geometry`},
		{nil, "waited bigint; nested json; period bigint; rank text; shape blob", "{}", ""},
		{nil, "", `{"plain":"a role has picked this column"}`, ""},
		{[]string{"WAITED"}, "", `{"WAITED":1}`, `"WAITED" has a duration`},
	} {
		inputs := describeColumnsOf(file, c.selected...)
		err := NewInputEncoding(parseTestColumns(c.overrides)).ChooseSchema([][]byte{[]byte(c.line)}, nil, append(inputs, inputs...), slog.New(slog.DiscardHandler))
		if (err == nil) != (c.rejected == "") || !strings.Contains(fmt.Sprint(err), c.rejected) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

// writeWithInputTypes returns the file that a resumed sink writes for a line, which was also its sample, and the sink's encoding.
func writeWithInputTypes(t *testing.T, inputs []connector.InputTable, line string) ([]byte, connector.FileEncoding) {
	t.Helper()
	chosen, resumed := NewInputEncoding(nil), NewInputEncoding(nil)
	if err := chosen.ChooseSchema([][]byte{[]byte(line)}, nil, inputs, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	if err := resumed.RestoreSchema(chosen.Schema()); err != nil {
		t.Fatal(err)
	}
	rows := resumed.NewRowBuffer()
	if err := rows.Add([]byte(line), nil); err != nil {
		t.Fatal(err)
	}
	part := taptest.Must(rows.Finish())
	return joinedFile(t, resumed, part, part), resumed
}

func joinedFile(t *testing.T, e connector.FileEncoding, a, b []byte) []byte {
	t.Helper()
	var joined bytes.Buffer
	if err := e.Join(&joined, []*io.SectionReader{pqfile.SectionOf(a), pqfile.SectionOf(b)}); err != nil {
		t.Fatal(err)
	}
	return joined.Bytes()
}

func TestArrowTraitsAreKeptUnlessARoleChangesThem(t *testing.T) {
	inputs := describeColumnsOf(fileWithArrowTypes(t), "zoned", "kind", "plain", "zones", "pair", "span")
	for line, want := range map[string]string{
		`{"zoned":null,"kind":"a","plain":"b"}`:     `{".kind":{"categorical":true},".zoned":{"time_zone":"Europe/Berlin"}}`,
		`{"zones":["2026-01-02 03:04:05+00"]}`:      `{".zones.\"\"":{"time_zone":"Asia/Tokyo"}}`,
		`{"pair":[0.5,1]}`:                          `{".pair":{"length":2}}`,
		`{"span":{"left":1,"right":2}}`:             `{".span":{"extension":"pandas.interval","extension_metadata":"/w=="}}`,
		`{"pair":[0.5],"span":{"left":1},"kind":1}`: "",
	} {
		file, _ := writeWithInputTypes(t, inputs, line)
		if got := string(describeColumnsOf(file)[0].ArrowTraits); got != want {
			t.Errorf("%s: the file has the traits %s, want %s", line, got, want)
		}
	}
}

func TestNoFileClaimsALengthThatSomeListLacks(t *testing.T) {
	inputs := describeColumnsOf(fileWithArrowTypes(t), "pair")
	fixed, encoding := writeWithInputTypes(t, inputs, `{"pair":[1,2]}`)
	for _, line := range []string{`{"pair":[]}`, `{"pair":[1,2,3]}`} {
		if err := encoding.NewRowBuffer().Add([]byte(line), nil); !strings.Contains(fmt.Sprint(err), "list of 2") {
			t.Errorf("%s: got %v, want an error about the length", line, err)
		}
	}
	varying, _ := writeWithInputTypes(t, inputs, `{"pair":[1]}`)
	mixed, _ := writeWithInputTypes(t, append(inputs, describeColumnsOf(varying)...), `{"pair":[1,2]}`)
	for name, file := range map[string][]byte{"joined files": joinedFile(t, encoding, varying, fixed), "mixed inputs": mixed} {
		if traits := describeColumnsOf(file)[0].ArrowTraits; traits != nil {
			t.Errorf("%s: got the traits %s, want none", name, traits)
		}
	}
}

func TestInputsMustAgreeOnExtensionTypes(t *testing.T) {
	inputs := append(describeColumnsOf(fileWithArrowTypes(t), "span"), describeColumnsOf(declaredFile(t, "span struct(left bigint, right bigint)", "{}"))...)
	err := NewInputEncoding(nil).ChooseSchema(nil, nil, inputs, slog.New(slog.DiscardHandler))
	if want := `"span" has other class labels or another extension type`; !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("got %v, want %s", err, want)
	}
}

func TestFileWithoutSlicesGetsColumnsOfAnyType(t *testing.T) {
	file := fileWithArrowTypes(t)
	inputs := taptest.Must(NewReader(Input{File: bytes.NewReader(file), Size: int64(len(file))}).Describe())
	if err := newSliceSink().ChooseSchema(nil, nil, inputs, slog.New(slog.DiscardHandler)); err != nil {
		t.Error(err)
	}
}
