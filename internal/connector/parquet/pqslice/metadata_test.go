package pqslice

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/taptest"
	"weir/internal/record/tableslice"
	"weir/stream"
)

func withKey(file []byte, key, value string) []byte {
	return rewritten(file, func(f *tableFooter) { f.KeyValues = append(f.KeyValues, pqfile.KeyValue{Key: key, Value: value}) })
}

func valueOfKey(file []byte, key string) string {
	for _, p := range footerOf(file).KeyValues {
		if p.Key == key {
			return p.Value
		}
	}
	return ""
}

func geoJSON(members string) string {
	return `{"version":"1.1.0","primary_column":"v","columns":{"v":{` + members + `}}}`
}

func TestMergedMetadataIsTrueOrConflicts(t *testing.T) {
	const wkb, utm = `"encoding":"WKB"`, `"crs":{"id":{"authority":"EPSG","code":32633}`
	labels := func(names string) string {
		return `{"info":{"features":{"v":{"names":[` + names + `],"_type":"ClassLabel"}}}}`
	}
	for _, c := range []struct{ key, a, b, want, wantErr string }{
		{geoKey, geoJSON(wkb + `,"bbox":[1,1,1,1],"geometry_types":["Point"]`), geoJSON(wkb + `,"bbox":[2,2,2,2],"geometry_types":["Point"]`),
			geoJSON(wkb + `,"geometry_types":["Point"]`), ""},
		{geoKey, geoJSON(utm + `,"name":"a"},"geometry_types":["Point"]`), geoJSON(utm + `,"name":"b"},"geometry_types":["Polygon"]`),
			geoJSON(utm + `,"name":"a"},"geometry_types":[]`), ""},
		{geoKey, geoJSON(wkb), geoJSON(wkb + "," + utm + "}"), "", "crs EPSG:32633"},
		{geoKey, geoJSON(wkb), "", "", "GeoParquet"},
		{featuresKey, labels(`"no", "yes"`), labels(`"no","yes"`), labels(`"no","yes"`), ""},
		{featuresKey, labels(`"no","yes"`), labels(`"yes","no"`), "", `with the labels ["yes","no"]`},
	} {
		file := declaredFile(t, "v blob", `{"v":"a"}`)
		for _, order := range permutations([][]byte{withKey(file, c.key, c.a), withKey(file, c.key, c.b), declaredFile(t, "v blob", "{}")}) {
			for _, join := range []func(connector.SliceEncoding, ...[]byte) ([]byte, error){flush, joinSeparately} {
				joined, err := join(newSliceSink(), order...)
				if err != nil && (c.wantErr == "" || !strings.Contains(err.Error(), c.wantErr)) {
					t.Errorf("%s and %s: got %v", c.a, c.b, err)
				} else if err == nil && (c.wantErr != "" || valueOfKey(joined, c.key) != c.want) {
					t.Errorf("%s and %s: got %s, want %s%s", c.a, c.b, valueOfKey(joined, c.key), c.want, c.wantErr)
				}
			}
		}
		declared := NewSliceEncoding(SinkOptions{Columns: parseTestColumns("v blob"), KeepsOthers: true})
		if _, err := flush(declared, withKey(file, c.key, c.a), withKey(file, c.key, c.b)); err != nil {
			t.Errorf("a declared type does not resolve the conflict: %v", err)
		}
	}
}

func TestDifferentExtensionsConflict(t *testing.T) {
	period := func(unit string) []byte {
		return withSchema(declaredFile(t, "v bigint", `{"v":1}`), func(s *tableSchema) {
			s.hasArrow = true
			s.root.children[0].arrow.metadata = []pqfile.KeyValue{{Key: arrowExtensionPrefix + "metadata", Value: unit}, {Key: arrowExtensionPrefix + "name", Value: "pandas.period"}}
		})
	}
	if _, err := flush(newSliceSink(), period("M"), period("D")); err == nil || !strings.Contains(err.Error(), "pandas.period D") {
		t.Errorf("months and days: got the error %v", err)
	}
}

func TestMetadataFollowsTheColumns(t *testing.T) {
	const avroKey, avro = "parquet.avro.schema", `{"fields":[{"name":"v"},{"name":"box"}]}`
	geo := geoJSON(`"covering":{"bbox":{"xmin":["box","xmin"]}},"encoding":"WKB"`)
	file := withKey(withKey(declaredFile(t, "v blob; box bigint", `{"v":"a","box":1}`), geoKey, geo), avroKey, avro)
	selected := func(columns ...string) []byte {
		return taptest.Must(split(file, Input{SliceRows: 9, Columns: columns}))[0]
	}
	merged := func(columns, line string) []byte {
		return deriveOne(t, file, tableslice.Info{}, tableslice.Result{File: declaredFile(t, columns, line), Sources: []int32{0}, Merges: true}).Body
	}
	for name, c := range map[string]struct {
		slice             []byte
		wantGeo, wantAvro string
	}{
		"copied":       {selected(), geo, avro},
		"without box":  {selected("v"), geoJSON(`"encoding":"WKB"`), ""},
		"without v":    {selected("box"), "", ""},
		"added column": {merged("w bigint", `{"w":1}`), geo, ""},
		"same values":  {merged("v blob", `{"v":"a"}`), geo, avro},
		"other values": {merged("v blob", `{"v":"b"}`), "", avro},
		"other type":   {merged("box text", `{"box":"1"}`), geo, ""},
	} {
		output := taptest.Must(flush(newSliceSink(), c.slice))
		if gotGeo, gotAvro := valueOfKey(output, geoKey), valueOfKey(output, avroKey); gotGeo != c.wantGeo || gotAvro != c.wantAvro {
			t.Errorf("%s: got %q and %q, want %q and %q", name, gotGeo, gotAvro, c.wantGeo, c.wantAvro)
		}
	}
	if slice := selected("box"); valueOfKey(slice, geoKey) != geo || valueOfKey(slice, avroKey) != avro {
		t.Error("the bytes of a tap's slice have changed")
	}
}

func FuzzColumnEntries(f *testing.F) {
	f.Add(geoJSON(`"crs":null`), `{"info":{"features":{"v":[{"_type":"ClassLabel"}]}}}`)
	file := declaredFile(f, "v blob", `{"v":"a"}`)
	f.Fuzz(func(t *testing.T, geo, features string) {
		slice := withKey(withKey(file, geoKey, geo), featuresKey, features)
		if _, err := joinSeparately(newSliceSink(), slice, slice, slice); err != nil {
			t.Errorf("a file conflicts with itself: %v", err)
		}
	})
}

func TestUnchangedColumnsRegainTheirTypes(t *testing.T) {
	const early, late = `{"v":"1969-07-20T20:17:40.5"}`, `{"v":"9999-12-31T00:00:00"}`
	for _, c := range []struct{ input, made, want string }{
		{"v int96=" + early, "v timestamp(9)=" + early, "int96"},
		{"v int96=" + early + " " + late, "v timestamp=" + late + " " + early, "int96"},
		{"v int96=" + early, "v timestamp=" + early, "timestamp"},
		{"v int96=" + early, `v timestamp(9)={"v":"2026-01-01T00:00:00"}`, "timestamp(9)"},
		{`v enum[]={"v":["a","b"]}`, `v blob[]={"v":["b"]} {}`, "enum[]"},
		{`v enum={"v":"a"}`, `v blob={"v":"c"}`, "blob"},
		{`v enum={"v":"a"}`, `v text={"v":"a"}`, "text"},
	} {
		file := func(text string) []byte {
			columns, rows, _ := strings.Cut(text, "=")
			return declaredFile(t, columns, strings.Fields(rows)...)
		}
		got := deriveOne(t, file(c.input), tableslice.Info{}, tableslice.Result{File: file(c.made)}).Body
		if typ := schemaOf(got).root.children[0].typeName(); typ != c.want || !slices.Equal(linesOfFile(t, got), linesOfFile(t, file(c.made))) {
			t.Errorf("%s returned as %s: got %s with %q, want %s", c.input, c.made, typ, linesOfFile(t, got), c.want)
		}
	}
}

func TestNamedIndexSurvivesDroppedRows(t *testing.T) {
	file := withSchema(declaredFile(t, "a bigint", `{"a":1}`, `{"a":2}`, `{"a":3}`), func(s *tableSchema) {
		s.adoptPandasMetadata(`{"columns":[],"index_columns":[{"kind":"range","name":"id","start":7,"stop":10,"step":1}]}`)
	})
	wantLines(t, taptest.Must(Open(file, tableslice.Info{})).Body(), `{"a":1,"id":7}`, `{"a":2,"id":8}`, `{"a":3,"id":9}`)
	output := deriveOne(t, file, tableslice.Info{}, tableslice.Result{Sources: []int32{0, 2}, Merges: true})
	wantLines(t, output.Body, `{"a":1,"id":7}`, `{"a":3,"id":9}`)
}

func TestResultWithoutRowsStatesTheColumns(t *testing.T) {
	empty := deriveOne(t, declaredFile(t, "a bigint", `{"a":1}`), tableslice.Info{}, tableslice.Result{File: declaredFile(t, "b date")})
	merged := deriveOne(t, empty.Body, empty.Info, tableslice.Result{File: declaredFile(t, "c text"), Merges: true})
	for want, slices := range map[string][][]byte{
		"struct(b date, c text)": {merged.Body, merged.Body},
		"struct(d real)":         {merged.Body, declaredFile(t, "d real", `{"d":1}`), merged.Body},
	} {
		if got := schemaOf(taptest.Must(joinSeparately(newSliceSink(), slices...))).root.typeName(); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	routed, err := newSliceSink().Divide(merged.Body, "", connector.RowRouter{NameOf: func([]byte) (string, error) { return "a", nil }})
	if len(routed) > 0 || err != nil {
		t.Errorf("with fields in the name, got %v and the error %v", routed, err)
	}
}

// The last footer of a hidden file lists only the latest rows, whose nulls say nothing about the earlier ones.
func TestAppendDoesNotRetypeEarlierValues(t *testing.T) {
	noise := make([]byte, pqfile.MinAppendInPlaceBytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise)
	const columns = "v text; n bigint"
	e := newSliceSink()
	file := taptest.Must(flush(e, declaredFile(t, columns, fmt.Sprintf(`{"v":"%x","n":1}`, noise))))
	file = append(file, taptest.Must(e.AppendableSuffix(pqfile.SectionOf(file), []*io.SectionReader{pqfile.SectionOf(declaredFile(t, columns, "{}"))}))...)
	durations := withSchema(declaredFile(t, columns, `{"n":2}`), func(s *tableSchema) {
		s.hasArrow, s.root.children[1].arrow.id = true, arrowDuration
	})
	if suffix, err := e.AppendableSuffix(pqfile.SectionOf(file), []*io.SectionReader{pqfile.SectionOf(durations)}); suffix != nil || err != nil {
		t.Errorf("durations were appended to integers, with the error %v", err)
	}
	if err := e.Join(io.Discard, []*io.SectionReader{pqfile.SectionOf(file), pqfile.SectionOf(durations)}); err == nil {
		t.Error("durations were joined with integers")
	}
}

func TestCopiedPagesAreVerified(t *testing.T) {
	file := dictionaryFile(arrowDictionary{}, []string{"intact"}, 0, 0)
	damaged := bytes.Replace(file, []byte("intact"), []byte("broken"), 1)
	for _, rows := range []int{1, 2} {
		if _, err := split(damaged, Input{SliceRows: rows}); stream.ExitCode(err) != 65 || !strings.Contains(err.Error(), "checksum") {
			t.Errorf("rows: %d: got the error %v, want one about the checksum", rows, err)
		}
	}
}
