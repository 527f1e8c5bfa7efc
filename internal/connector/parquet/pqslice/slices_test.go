package pqslice

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/record/tableslice"
	"weir/stream"
)

// declaredFile returns a file with the given lines. columns has the form "name type; name type".
func declaredFile(t testing.TB, columns string, lines ...string) []byte {
	return encodeFile(t, NewEncoding(parseTestColumns(columns)).NewRowBuffer(), lines...)
}

func parseTestColumns(text string) (columns []connector.Column) {
	for column := range strings.SplitSeq(text, "; ") {
		if name, typ, ok := strings.Cut(column, " "); ok {
			columns = append(columns, connector.Column{Name: name, Type: typ})
		}
	}
	return columns
}

// rewritten returns file with the changes that edit makes to its footer.
func rewritten(file []byte, edit func(*tableFooter)) []byte {
	footer, start, _ := pqfile.ReadFooter[tableFooter](pqfile.SectionOf(file), int64(len(file)))
	edit(footer)
	return taptest.Must(pqfile.AppendFooter(slices.Clone(file[:start]), footer))
}

// withSchema returns file with the changes that edit makes to its metadata.
func withSchema(file []byte, edit func(*tableSchema)) []byte {
	schema, parts, _ := openTable(pqfile.SectionOf(file), "")
	edit(schema)
	return taptest.Must(encodeTable(schema, parts...))
}

// dictionaryFile returns a file whose column v has indexes into a dictionary of strings, which weir's own writer never makes.
func dictionaryFile(dictionary arrowDictionary, values []string, indexes ...uint32) []byte {
	column := newPrimitiveField("v", valueType{kind: coltype.KindText})
	column.arrow.dictionary = dictionary
	schema := &tableSchema{root: &tableField{form: pqfile.FormObject, children: []*tableField{column}}, hasArrow: true}
	b := newChunkBuilder(schema.leaves()[0], tableslice.MaxBytes)
	for _, v := range values {
		b.dictionary.Data = append(b.dictionary.Data, v...)
		b.dictionary.Offsets = append(b.dictionary.Offsets, uint32(len(b.dictionary.Data)))
	}
	b.defs, b.indexes = bytes.Repeat([]byte{1}, len(indexes)), indexes
	return taptest.Must(encodeTable(schema, tablePart{schema: schema, rows: int64(len(indexes)), chunks: []storedChunk{b.finish()}}))
}

// split returns the slices of a file.
func split(file []byte, in Input) (all [][]byte, _ error) {
	in.File, in.Size, in.Name = bytes.NewReader(file), int64(len(file)), "f"
	frames, err := io.ReadAll(io.LimitReader(NewReader(in), 8*tableslice.MaxBytes))
	for len(frames) > 0 {
		n := len(text.StartSliceFrame(nil)) + int(binary.LittleEndian.Uint64(frames)) + 1
		all, frames = append(all, text.SliceInFrame(frames[:n])), frames[n:]
	}
	return all, err
}

// flush returns the file that a sink makes of slices in one flush.
func flush(e connector.SliceEncoding, slices ...[]byte) ([]byte, error) {
	buffer := e.NewRowBuffer()
	for _, slice := range slices {
		var rejected error
		outputs, err := e.Divide(slice, "the slice", connector.RowRouter{Reject: func(_ int, _ []byte, err error) { rejected = err }})
		for i := 0; i < len(outputs) && err == nil; i++ {
			err = e.Combine(buffer, outputs[i].Rows)
		}
		if err != nil {
			return nil, err
		}
		if rejected != nil {
			return nil, text.BadDataErrorf("%w", rejected)
		}
	}
	return buffer.Finish()
}

// joinSeparately flushes each slice by itself, and joins the result with the file so far.
func joinSeparately(e connector.SliceEncoding, slices ...[]byte) (file []byte, _ error) {
	for _, slice := range slices {
		next, err := flush(e, slice)
		if err == nil && file != nil {
			var joined bytes.Buffer
			err = e.Join(&joined, []*io.SectionReader{pqfile.SectionOf(file), pqfile.SectionOf(next)})
			next = joined.Bytes()
		}
		if err != nil {
			return nil, err
		}
		file = next
	}
	return file, nil
}

func newSliceSink() connector.SliceEncoding { return NewSliceEncoding(SinkOptions{}) }

func schemaOf(file []byte) *tableSchema {
	schema, _, _ := openTable(pqfile.SectionOf(file), "")
	return schema
}

func footerOf(file []byte) *tableFooter {
	footer, _, _ := pqfile.ReadFooter[tableFooter](pqfile.SectionOf(file), int64(len(file)))
	return footer
}

// sampleFile returns a file with several pages in each column, which end at different rows.
func sampleFile(t testing.TB, rows int) []byte {
	random := rand.New(rand.NewPCG(1, 2))
	var lines []string
	for i := range rows {
		list := []string{"null", "[]", "[null]", `[{"a":[]},{"a":[1,null,3],"b":0.5}]`}[random.IntN(4)]
		lines = append(lines, fmt.Sprintf(`{"id":%d,"ok":%v,"s":"%s","l":%s}`, i, i%3 == 0, strings.Repeat("x", i%9), list))
	}
	schema, parts, _ := openTable(pqfile.SectionOf(declaredFile(t, "id bigint; ok boolean; s text; l struct(a integer[], b double)[]", lines...)), "")
	part := parts[0]
	for _, leaf := range schema.leaves() {
		b, c := newChunkBuilder(leaf, tableslice.MaxBytes), taptest.Must(part.newCursor(leaf))
		for range rows {
			if err := c.copyRows(b, 1); err != nil {
				t.Fatal(err)
			}
			if random.IntN(100) == 0 {
				b.flushPage()
			}
		}
		part.chunks[leaf.chunkIndex] = b.finish()
	}
	return taptest.Must(encodeTable(schema, part))
}

func TestNamedRangeIndexBecomesColumn(t *testing.T) {
	file := withSchema(declaredFile(t, "a bigint", `{"a":1}`, `{"a":2}`, `{"a":3}`), func(s *tableSchema) {
		s.adoptPandasMetadata(`{"columns":[{"name":"a"}],"index_columns":[{"kind":"range","name":"id","start":9,"stop":4,"step":-2}]}`)
	})
	parts := taptest.Must(split(file, Input{SliceRows: 2}))
	joined := taptest.Must(flush(newSliceSink(), parts[1], parts[0]))
	wantLines(t, joined, `{"a":3,"id":5}`, `{"a":1,"id":9}`, `{"a":2,"id":7}`)
	if got := string(schemaOf(joined).pandas["index_columns"]); got != `["id"]` {
		t.Errorf("the index is %s, want the column id", got)
	}
}

func TestUnknownLogicalTypeSurvives(t *testing.T) {
	const future pqfile.RawStruct = "\x0c\xc8\x01\x18\x01x\x00\x00" // Member 100 of the union has one string.
	file := rewritten(declaredFile(t, "v blob", `{"v":"a"}`, `{"v":"b"}`), func(f *tableFooter) {
		f.Schema[1].LogicalType, f.Schema[1].FieldID = future, thrift.New[int32](0)
	})
	joined := taptest.Must(flush(newSliceSink(), taptest.Must(split(file, Input{SliceRows: 1}))...))
	if got, want := footerOf(joined).Schema[1], footerOf(file).Schema[1]; got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if _, err := flush(newSliceSink(), file, declaredFile(t, "v blob", `{"v":"c"}`)); err == nil {
		t.Error("the type was merged with plain bytes")
	}
}

func TestLegacyListIsJoinedWithStandardOne(t *testing.T) {
	// A bare repeated field is a required list of required elements.
	standard := declaredFile(t, "v integer[]", `{"v":[1,null]}`, `{"v":null}`)
	column := newPrimitiveField("v", valueType{kind: coltype.KindInteger})
	column.isOptional = false
	schema := &tableSchema{root: &tableField{form: pqfile.FormObject, children: []*tableField{{name: "v", form: pqfile.FormList, children: []*tableField{column}}}}}
	b := newChunkBuilder(schema.leaves()[0], tableslice.MaxBytes)
	// The first page ends inside the first row.
	b.defs, b.reps, b.plain = []uint8{1}, []uint8{0}, []byte{7, 0, 0, 0}
	b.flushPage()
	b.defs, b.reps, b.plain = []uint8{1, 0}, []uint8{1, 0}, []byte{8, 0, 0, 0}
	legacy := rewritten(taptest.Must(encodeTable(schema, tablePart{schema: schema, rows: 2, chunks: []storedChunk{b.finish()}})), func(f *tableFooter) {
		f.Schema = []tableElement{f.Schema[0], f.Schema[3]}
		f.Schema[1].Repetition = thrift.New(format.Repeated)
	})
	parts := taptest.Must(split(legacy, Input{SliceRows: 1}))
	wantLines(t, parts[0], `{"v":[7,8]}`)
	wantLines(t, taptest.Must(flush(newSliceSink(), append(parts, standard)...)), `{"v":[7,8]}`, `{"v":[]}`, `{"v":[1,null]}`, `{"v":null}`)
}

func TestCategoriesKeepTheirOrder(t *testing.T) {
	narrow := arrowDictionary{indexBits: 8, isSigned: true, isOrdered: true}
	categoriesOf := func(file []byte) string {
		_, parts, _ := openTable(pqfile.SectionOf(file), "")
		c := taptest.Must(parts[0].newCursor(parts[0].schema.leaves()[0]))
		if err := c.reader.EnsureEntry(); err != nil {
			t.Fatal(err)
		}
		return string(c.reader.Dictionary.Data)
	}
	for dictionary, want := range map[arrowDictionary]string{narrow: "zba", {}: "ab"} {
		parts := taptest.Must(split(dictionaryFile(dictionary, []string{"z", "b", "a"}, 2, 1, 2), Input{SliceRows: 1}))
		joined := taptest.Must(flush(newSliceSink(), parts...))
		wantLines(t, joined, `{"v":"a"}`, `{"v":"b"}`, `{"v":"a"}`)
		if got := categoriesOf(joined); got != want || schemaOf(joined).root.children[0].arrow.dictionary != dictionary {
			t.Errorf("%+v: the dictionary is %q, want %q", dictionary, got, want)
		}
	}
	low, high := dictionaryFile(narrow, []string{"low", "mid"}, 0), dictionaryFile(narrow, []string{"mid", "high"}, 0)
	for _, join := range []func(connector.SliceEncoding, ...[]byte) ([]byte, error){flush, joinSeparately} {
		if schemaOf(taptest.Must(join(newSliceSink(), high, high, low))).root.children[0].arrow.dictionary.isOrdered {
			t.Error("different categories got an order")
		}
	}
	var parts [][]byte
	for i := range 200 {
		parts = append(parts, dictionaryFile(narrow, []string{fmt.Sprint(i)}, 0))
	}
	if groups := len(footerOf(taptest.Must(flush(newSliceSink(), parts...))).RowGroups); groups != 2 {
		t.Errorf("200 categories with indexes of 8 bits are in %d row groups, want 2", groups)
	}
}

// permutations returns all orders of items.
func permutations(items [][]byte) (all [][][]byte) {
	for i := range items {
		for _, rest := range permutations(slices.Delete(slices.Clone(items), i, i+1)) {
			all = append(all, append(rest, items[i]))
		}
	}
	if all == nil {
		return [][][]byte{nil}
	}
	return all
}

func TestTypesDoNotDependOnOrder(t *testing.T) {
	for _, c := range []struct {
		slices     []string // the columns of each, and its one row
		want, rows string   // the types and the sorted rows, or an error
	}{
		{[]string{`v tinyint={"v":-1}`, `v utinyint={"v":255}`, `v null={}`}, "v smallint", `{"v":-1} {"v":255} {"v":null}`},
		{[]string{`v integer={"v":-1}`, `v uinteger={"v":4294967295}`}, "v bigint", `{"v":-1} {"v":4294967295}`},
		{[]string{`v tinyint={"v":-1}`, `v ubigint={"v":18446744073709551615}`}, "v decimal(20,0)", `{"v":-1} {"v":18446744073709551615}`},
		{[]string{`v decimal(3,1)={"v":-1.5}`, `v decimal(30,2)={"v":0.25}`, `v tinyint={"v":7}`}, "v decimal(30,2)", `{"v":-1.50} {"v":0.25} {"v":7.00}`},
		{[]string{`v float16={"v":0.5}`, `v real={"v":"NaN"}`}, "v real", `{"v":"NaN"} {"v":0.5}`},
		{[]string{`v bigint={"v":1152921504606846976}`, `v real={"v":0.5}`, `v decimal(3,2)={"v":1.25}`}, "v double", `{"v":0.5} {"v":1.25} {"v":1152921504606847000.0}`},
		{[]string{`a text; c text={"c":"x"}`, `a text; b date; c text={}`, `c text={}`}, "a text, b date, c text",
			`{"a":null,"b":null,"c":"x"} {"a":null,"b":null,"c":null} {"a":null,"b":null,"c":null}`},
		{[]string{`v null[]={"v":[null,null]}`, `v struct(a integer[])[]={"v":[{"a":[1,2]},null]}`, `v struct(b text)[]={"v":[{"b":"x"}]}`},
			"v struct(a integer[], b text)[]", `{"v":[null,null]} {"v":[{"a":[1,2],"b":null},null]} {"v":[{"a":null,"b":"x"}]}`},
		{[]string{`v timestamp(3)={"v":"2026-01-02T03:04:05.5"}`, `v timestamp={}`, `v int96={"v":"1970-01-01T00:00:01"}`}, "v timestamp(9)",
			`{"v":"1970-01-01 00:00:01"} {"v":"2026-01-02 03:04:05.5"} {"v":null}`},
		{[]string{`v time(3)={"v":"03:04:05.5"}`, `v time={"v":"04:00:00"}`}, "v time", `{"v":"03:04:05.5"} {"v":"04:00:00"}`},
		{[]string{`v timestamp={"v":"2500-01-01T00:00:00"}`, `v timestamp(9)={"v":"2026-01-01T00:00:00"}`}, "cannot hold", ""},
		{[]string{`v bigint={"v":9007199254740993}`, `v double={"v":1}`}, "cannot hold 9007199254740993 exactly: declare its type with columns", ""},
		{[]string{`v decimal(2,1)={"v":0.1}`, `v real={"v":1}`}, "cannot hold 0.1 exactly", ""},
		{[]string{`v bigint[]={"v":[1]}`, `v text[]={"v":["a"]}`}, `the column "v" is`, ""},
		{[]string{`v timestamp={"v":"2026-01-01T00:00:00"}`, `v timestamptz={"v":"2026-01-01T00:00:00Z"}`}, "timestamptz", ""},
		{[]string{`v double={}`, `v bigint={"v":9007199254740993}`, `v text={}`}, "v bigint", `{"v":9007199254740993} {"v":null} {"v":null}`},
		{[]string{`v double={}`, `v double[]={"v":[]}`, `v text[]={"v":["a"]}`}, "v text[]", `{"v":["a"]} {"v":[]} {"v":null}`},
		{[]string{`v double={}`, `v text={}`, `v null={}`}, "v text", `{"v":null} {"v":null} {"v":null}`},
		{[]string{`v decimal(76,0)={"v":1}`, `v decimal(2,1)={"v":1}`}, "decimal(76,0)", ""},
	} {
		var files [][]byte
		for _, slice := range c.slices {
			columns, row, _ := strings.Cut(slice, "=")
			files = append(files, declaredFile(t, columns, row))
		}
		for _, order := range permutations(files) {
			for _, join := range []func(connector.SliceEncoding, ...[]byte) ([]byte, error){flush, joinSeparately} {
				file, err := join(newSliceSink(), order...)
				if err != nil {
					if c.rows != "" || !strings.Contains(err.Error(), c.want) || stream.ExitCode(err) != 78 {
						t.Errorf("%q: got %v, want %s", c.slices, err, c.want)
					}
					continue
				}
				rows := strings.Join(slices.Sorted(strings.SplitSeq(strings.TrimSpace(taptest.Must(readLines(file))), "\n")), " ")
				if got := schemaOf(file).root.typeName(); got != "struct("+c.want+")" || rows != c.rows {
					t.Errorf("%q: got %s with %s, want %s with %s", c.slices, got, rows, c.want, c.rows)
				}
			}
		}
	}
}

func TestMergingIsCommutativeAndAssociative(t *testing.T) {
	var fields []*tableField
	for _, typ := range strings.Fields("null tinyint utinyint smallint usmallint integer uinteger bigint ubigint float16 real double " +
		"decimal(3,1) decimal(25,4) text int96 timestamp timestamp(9) timestamptz timestamptz(3) time time(3) null[] text[] real[]") {
		fields = append(fields, schemaOf(declaredFile(t, "v "+typ)).root.children[0])
	}
	for typ, arrows := range map[string][]arrowType{
		"text": {{arrowStorage: arrowStorage{id: arrowLargeUTF8}}, {arrowStorage: arrowStorage{id: arrowUTF8View}},
			{arrowStorage{id: arrowUTF8}, arrowDictionary{8, true, true}, []pqfile.KeyValue{{Key: "k", Value: "v"}}, 1},
			{arrowStorage{id: arrowUTF8}, arrowDictionary{8, true, true}, nil, 2}, {arrowStorage{id: arrowUTF8}, arrowDictionary{32, false, false}, nil, 0}},
		"bigint":      {{arrowStorage: arrowStorage{id: arrowDuration}}},
		"timestamptz": {{arrowStorage: arrowStorage{arrowTimestamp, [3]int32{2}, "Europe/Berlin"}}},
		"real[]":      {{arrowStorage: arrowStorage{id: arrowFixedList, parameters: [3]int32{2}}}},
	} {
		for _, arrow := range arrows {
			f := schemaOf(declaredFile(t, "v "+typ)).root.children[0]
			f.arrow, fields = arrow, append(fields, f)
		}
	}
	for _, typ := range strings.Fields("double text timestamp") {
		f := schemaOf(declaredFile(t, "v "+typ)).root.children[0]
		f.hasNoValues, fields = true, append(fields, f)
	}
	merge := func(a, b, c *tableField) string {
		if a = mergeFields(a, b); a != nil {
			a = mergeFields(a, c)
		}
		if a == nil {
			return "conflict"
		}
		return fmt.Sprint(a.typeName(), a.arrow, a.element)
	}
	for _, a := range fields {
		for _, b := range fields {
			for _, c := range fields {
				if x, y, z := merge(a, b, c), merge(b, a, c), merge(b, c, a); x != y || x != z {
					t.Fatalf("%s, %s and %s give %s, %s or %s", a.typeName(), b.typeName(), c.typeName(), x, y, z)
				}
			}
		}
	}
}

func TestPublishedTypesAreFinal(t *testing.T) {
	first := declaredFile(t, "v bigint; w text", `{"v":1}`)
	for columns, wantErr := range map[string]bool{"v integer": false, "w null": false, "v double": true, "v bigint; w date": false, "x text": true} {
		next := declaredFile(t, columns, `{"v":2}`)
		series, restored := NewSliceEncoding(SinkOptions{IsSeries: true}), NewSliceEncoding(SinkOptions{IsSeries: true})
		taptest.Must(flush(series, first))
		if err := restored.RestoreSchema(series.Schema()); err != nil {
			t.Fatal(err)
		}
		for _, write := range []func() ([]byte, error){
			func() ([]byte, error) { return flush(series, next) },
			func() ([]byte, error) { return flush(restored, next) },
			func() ([]byte, error) {
				var joined bytes.Buffer
				err := newSliceSink().ForPublishedFile().Join(&joined, []*io.SectionReader{pqfile.SectionOf(first), pqfile.SectionOf(next)})
				return joined.Bytes(), err
			},
		} {
			switch file, err := write(); {
			case wantErr != (err != nil), wantErr && !strings.Contains(err.Error(), "a published file cannot be widened"):
				t.Errorf("%s: got %v", columns, err)
			case !wantErr && schemaOf(file).root.typeName() != "struct(v bigint, w text)":
				t.Errorf("%s: got %s", columns, schemaOf(file).root.typeName())
			}
		}
	}
}

func TestDivideAppliesColumnsAndNames(t *testing.T) {
	slice := declaredFile(t, "app text; n double; at timestamp", `{"app":"a","n":1}`, `{"app":"b","n":2.5}`, `{"n":3}`, `{"app":"b","n":4}`, `{"app":"a"}`)
	e := NewSliceEncoding(SinkOptions{Columns: parseTestColumns("n integer; new date"), KeepsOthers: true, Omitted: []string{"app"}})
	var rejected []int
	outputs := taptest.Must(e.Divide(slice, "the slice", connector.RowRouter{
		NameOf: func(line []byte) (string, error) {
			if bytes.HasPrefix(line, []byte(`{"app":null`)) {
				return "", errors.New("the row has no name")
			}
			return string(line[8:9]), nil
		},
		Reject: func(index int, row []byte, _ error) {
			wantLines(t, row, strings.Split(taptest.Must(readLines(slice)), "\n")[index])
			rejected = append(rejected, index)
		},
	}))
	if len(outputs) != 2 || outputs[0].Name != "a" || !slices.Equal(rejected, []int{1, 2}) {
		t.Fatalf("got %+v, and the rejected rows %v", outputs, rejected)
	}
	file := taptest.Must(outputs[0].Rows.Finish())
	wantLines(t, file, `{"n":1,"at":null,"new":null}`, `{"n":null,"at":null,"new":null}`)
	if got, want := schemaOf(file).root.typeName(), "struct(n integer, at timestamp, new date)"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	listed := NewSliceEncoding(SinkOptions{Columns: parseTestColumns("n text")})
	if err := listed.Join(io.Discard, []*io.SectionReader{pqfile.SectionOf(slice)}); err == nil || !strings.Contains(err.Error(), `has the column "app"`) {
		t.Errorf("joining a file with unlisted columns: got %v", err)
	}
}

func TestAppendedFileIsUnreadableUntilSealed(t *testing.T) {
	noise := make([]byte, pqfile.MinAppendInPlaceBytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise)
	first := fmt.Sprintf(`{"v":"%x"}`, noise)
	e, file, want := newSliceSink(), declaredFile(t, "v text", first), []string{first}
	file = taptest.Must(flush(e, file))
	var sizes []int
	for i := range 5 {
		want = append(want, fmt.Sprintf(`{"v":"%d"}`, i))
		suffix := taptest.Must(e.AppendableSuffix(pqfile.SectionOf(file), []*io.SectionReader{pqfile.SectionOf(declaredFile(t, "v text", want[i+1]))}))
		file, sizes = append(file, suffix...), append(sizes, len(suffix))
	}
	if _, err := readLines(file); err == nil || sizes[0] == 0 || sizes[4] > sizes[0]+4 {
		t.Errorf("reading gives %v, and the suffixes have %v bytes", err, sizes)
	}
	sealed := append(slices.Clone(file), taptest.Must(SealingSuffix(pqfile.SectionOf(file)))...)
	wantLines(t, sealed, want...)
	if again := taptest.Must(SealingSuffix(pqfile.SectionOf(sealed))); again != nil {
		t.Error("a complete file is sealed again")
	}
	wider := []*io.SectionReader{pqfile.SectionOf(declaredFile(t, "v text; w text", "{}"))}
	if suffix := taptest.Must(e.AppendableSuffix(pqfile.SectionOf(file), wider)); suffix != nil {
		t.Error("a new column was appended in place")
	}
	var joined bytes.Buffer
	if err := e.Join(&joined, append([]*io.SectionReader{pqfile.SectionOf(file)}, wider...)); err != nil || footerOf(joined.Bytes()).NumRows != 7 {
		t.Errorf("joining a file with linked footers: %v", err)
	}
}
