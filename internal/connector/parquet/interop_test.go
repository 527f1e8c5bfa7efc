package parquet

import (
	"bytes"
	"encoding/binary"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/parquet-go/parquet-go/format"

	"weir/internal/base/hivepath"
	"weir/internal/connector"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
)

func TestInferredTypeKeepsAllDigits(t *testing.T) {
	for _, c := range []struct{ values, kind, read string }{
		{"123456789012345678.91 -5", "decimal", "123456789012345678.91 -5.00"},
		{"18446744073709551615 1", "decimal", "18446744073709551615 1"},
		{"9007199254740993 5e-1", "decimal", "9007199254740993.0 0.5"},
		{"0.12345678901234567890", "decimal", "0.12345678901234567890"},
		{"0.30000000000000004 1e22 2.50 0", "double", "0.30000000000000004 1e22 2.5 0.0"},
		{"0.10000000000000001 0.012345678901234568", "double", "0.1 0.012345678901234568"},
		{"1e-400 1", "json", "1e-400 1"},
		{"1e400", "json", "1e400"},
		{strings.Repeat("7", 39), "json", strings.Repeat("7", 39)},
	} {
		rows := func(values string) (lines []string) {
			for v := range strings.FieldsSeq(values) {
				lines = append(lines, `{"v":[`+v+"]}")
			}
			return lines
		}
		e := NewEncoding(nil)
		err := e.RestoreSchema(inferredEncoding(rows(c.values)...).Schema())
		if err != nil || !bytes.Contains(e.Schema(), []byte(c.kind)) {
			t.Fatalf("%s: got %s, %v; want %s", c.values, e.Schema(), err, c.kind)
		}
		wantLines(t, encodeFile(t, e.NewRowBuffer(), rows(c.values)...), rows(c.read)...)
	}
	for _, late := range []string{"123456789012345678.91", "0.1234567890123456789", "1e-400"} {
		if inferredEncoding(`{"v":0.5}`).NewRowBuffer().Add([]byte(`{"v":`+late+"}"), nil) == nil {
			t.Errorf("a guessed double takes %s", late)
		}
	}
}

func TestSchemaOfMatchesWrittenSchema(t *testing.T) {
	encodings := []connector.FileEncoding{inferredEncoding(nestedRows...)}
	for _, c := range conversions {
		encodings = append(encodings, NewEncoding([]connector.Column{{Name: "v", Type: c[0]}}))
	}
	for _, e := range encodings {
		got, err := e.(connector.SeriesEncoding).SchemaOf("", pqfile.SectionOf(encodeFile(t, e.NewRowBuffer(), "{}")))
		if err != nil || !bytes.Equal(got, e.Schema()) {
			t.Errorf("got %s, %v; want %s", got, err, e.Schema())
		}
	}
}

func TestJoinConvertsToDeclaredColumns(t *testing.T) {
	const row = `{"id":1,"o":{"a":1,"b":2}}`
	old := encodeFile(t, inferredEncoding(row).NewRowBuffer(), row)
	for typ, wantErr := range map[string]string{"struct(b double, a int)": "", "struct(a int)": `the column "b"`, "date": "does not fit"} {
		e := NewEncoding([]connector.Column{{Name: "o", Type: typ}, {Name: "id", Type: "double"}})
		var out bytes.Buffer
		err := e.Join(&out, []*io.SectionReader{pqfile.SectionOf(old), pqfile.SectionOf(encodeFile(t, e.NewRowBuffer(), `{"id":0.5}`))})
		if wantErr == "" {
			wantLines(t, out.Bytes(), `{"o":{"b":2.0,"a":1},"id":1.0}`, `{"o":null,"id":0.5}`)
		} else if err == nil || !strings.Contains(err.Error(), wantErr) {
			t.Errorf("%s: got %v, want %s", typ, err, wantErr)
		}
	}
}

func TestReaderAddsHiveColumns(t *testing.T) {
	file := encodeFile(t, inferredEncoding(`{"n":1}`).NewRowBuffer(), `{"n":1}`)
	for want, columns := range map[string][]string{`{"n":1,"app":"web"}`: nil, `{"app":"web","n":1}`: {"app", "n"}, `{"app":"web"}`: {"app"}} {
		got, err := io.ReadAll(NewReader(Input{File: pqfile.SectionOf(file), Size: int64(len(file)), Columns: columns, Hive: hivepath.ParseColumns("n=2/app=web/f")}))
		if string(got) != want+"\n" || err != nil {
			t.Errorf("got %s, %v; want %s", got, err, want)
		}
	}
}

func TestReaderAcceptsMetadataKeyWithoutValue(t *testing.T) {
	file := encodeFile(t, inferredEncoding(`{"n":1}`).NewRowBuffer(), `{"n":1}`)
	meta, start, err := pqfile.ReadFooter[pqfile.Footer](pqfile.SectionOf(file), int64(len(file)))
	if err != nil {
		t.Fatal(err)
	}
	end := taptest.Must(thrift.Marshal(new(thrift.CompactProtocol), meta))
	end = append(end[:len(end)-1], "\x19\x1c\x18\x01k\x00\x00"...) // Field 5 is a list of one struct, which has only a key.
	file = slices.Concat(file[:start], end, binary.LittleEndian.AppendUint32(nil, uint32(len(end))), []byte(pqfile.Magic))
	wantLines(t, file, `{"n":1}`)
}

func TestEncryptedFirstColumnIsRejected(t *testing.T) {
	file := encodeFile(t, inferredEncoding(`{"n":1}`).NewRowBuffer(), `{"n":1}`)
	meta, start, err := pqfile.ReadFooter[format.FileMetaData](pqfile.SectionOf(file), int64(len(file)))
	if err != nil {
		t.Fatal(err)
	}
	meta.RowGroups[0].Columns[0].CryptoMetadata.Value = new(format.EncryptionWithFooterKey)
	file = taptest.Must(pqfile.AppendFooter(file[:start], meta))
	copy(file[len(pqfile.Magic):], "\x80\x00\x00\x00")
	_, err = readLines(file)
	if !text.IsParquet(pqfile.SectionOf(file)) || err == nil || !strings.Contains(err.Error(), "encrypted") {
		t.Errorf("it is not refused as encrypted Parquet: %v", err)
	}
}
