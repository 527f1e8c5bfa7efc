package parquet

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/parquet/pqslice"
	"weir/internal/connector/taptest"
	"weir/internal/record/docbuffer"
)

func newArray(dtype docbuffer.DType, values any, shape ...int) docbuffer.Buffer {
	data := taptest.Must(binary.Append(nil, binary.LittleEndian, values))
	return docbuffer.New(0, docbuffer.Descriptor{Kind: docbuffer.Array, DType: dtype, Shape: shape}, data)
}

// namedBuffers are what the capitals stand for in the values of the tests.
var namedBuffers = map[string]docbuffer.Buffer{
	"FLOATS2": newArray("float32", []float32{0.5, float32(math.NaN())}, 2),
	"FLOATS3": newArray("float32", []float32{1, 2, 3}, 3),
	"FLOATS0": newArray("float32", []float32{}, 0),
	"DOUBLE":  newArray("float64", []float64{0.1, 2}, 2),
	"BFLOAT":  newArray("bfloat16", []uint16{0x3fc0}, 1),
	"SCALAR":  newArray("int8", int8(-3)),
	"WIDE":    newArray("uint8", []uint8{1, 2, 255}, 1, 3),
	"TALL":    newArray("uint8", []uint8{1, 2, 255}, 3, 1),
	"COMPLEX": newArray("complex64", []complex64{1}, 1),
	"DATES":   docbuffer.New(0, docbuffer.Descriptor{Kind: docbuffer.Array, Numpy: "<M8[D]", Shape: []int{1}, JSON: `["1970-01-01"]`}, make([]byte, 8)),
	"NANOS":   docbuffer.New(0, docbuffer.Descriptor{Kind: docbuffer.Array, Numpy: "<M8[ns]", Shape: []int{2}}, newArray("int64", []int64{1e9 + 1, math.MinInt64}, 2).Data),
	"RECORDS": docbuffer.New(0, docbuffer.Descriptor{Kind: docbuffer.Array, Numpy: "[('a', '|u1')]", Shape: []int{1}, JSON: `[[1]]`}, []byte{1}),
	"BYTES":   docbuffer.New(0, docbuffer.Descriptor{Kind: docbuffer.Bytes}, []byte("\xffa")),
	"SPELLED": docbuffer.New(0, docbuffer.Descriptor{Kind: docbuffer.Bytes, Spelled: true}, []byte("\xffa")),
}

// linesWithBuffers returns a row with the column v for each of the values, which are separated by spaces.
func linesWithBuffers(values string) (lines [][]byte, buffers *docbuffer.Set) {
	buffers = docbuffer.NewSet()
	var pairs []string
	for name, b := range namedBuffers {
		buffers.Add(&b)
		pairs = append(pairs, name, string(b.AppendReference(nil)))
	}
	for value := range strings.FieldsSeq(strings.NewReplacer(pairs...).Replace(values)) {
		lines = append(lines, []byte(`{"v":`+value+"}"))
	}
	return lines, buffers
}

func encodeValues(t *testing.T, e connector.FileEncoding, values string) []byte {
	t.Helper()
	lines, buffers := linesWithBuffers(values)
	rows := e.NewRowBuffer()
	for _, line := range lines {
		if err := rows.Add(line, buffers); err != nil {
			t.Fatalf("%s: %v", values, err)
		}
	}
	return taptest.Must(rows.Finish())
}

func encodingOfValues(values string) connector.FileEncoding {
	e := NewEncoding(nil)
	e.InferSchema(linesWithBuffers(values))
	return e
}

// typeInFile returns the type of a file's first column, followed by each shape that Arrow's metadata states.
func typeInFile(t *testing.T, file []byte) string {
	t.Helper()
	meta, _, err := pqfile.ReadFooter[pqfile.Footer](bytes.NewReader(file), int64(len(file)))
	if err != nil {
		t.Fatal(err)
	}
	root := taptest.Must(pqfile.TypeOfFile(meta.Schema))
	root.AdoptShapes("", pqslice.TraitsByPath(meta.Schema, meta.KeyValues))
	description := root.Fields[0].TypeName()
	root.Contains(func(f *coltype.Field) bool {
		if f.Shape != nil {
			description += fmt.Sprint(" ", f.Shape)
		}
		return false
	})
	return description
}

func wantValues(t *testing.T, file []byte, values string) {
	t.Helper()
	var want []string
	for value := range strings.FieldsSeq(values) {
		want = append(want, `{"v":`+value+"}")
	}
	wantLines(t, file, want...)
}

func TestTypesOfBuffers(t *testing.T) {
	for _, c := range []struct{ declared, sample, later, wantType, read string }{
		{sample: "FLOATS2", later: "[1,2]", wantType: "real[] [2]", read: `[0.5,"NaN"] [1.0,2.0]`},
		{sample: "FLOATS3", later: "FLOATS2", wantType: "real[]", read: `[1.0,2.0,3.0] [0.5,"NaN"]`},
		{sample: "FLOATS3", later: "FLOATS0", wantType: "real[]", read: `[1.0,2.0,3.0] []`},
		{sample: "FLOATS3 []", wantType: "real[]", read: `[1.0,2.0,3.0] []`},
		{sample: "FLOATS2 [0.1]", wantType: "double[]", read: `[0.5,"NaN"] [0.1]`},
		{sample: "FLOATS2 DOUBLE", wantType: "double[]", read: `[0.5,"NaN"] [0.1,2.0]`},
		{sample: `FLOATS2 "a" {"k":FLOATS3}`, wantType: "json", read: `[0.5,null] "a" {"k":[1.0,2.0,3.0]}`},
		{sample: "BFLOAT", wantType: "real[] [1]", read: "[1.5]"},
		{sample: "SCALAR", wantType: "tinyint", read: "-3"},
		{sample: "DATES", wantType: "date[]", read: `["1970-01-01"]`},
		{sample: "WIDE", later: "[[4,5,6]] [7,8,9] null", wantType: "utinyint[] [1 3]", read: "[1,2,255] [4,5,6] [7,8,9] null"},
		{sample: "WIDE TALL", wantType: "utinyint[][]", read: "[[1,2,255]] [[1],[2],[255]]"},
		{sample: `[{"a":WIDE,"b":BYTES},{"a":WIDE}]`, wantType: "struct(a utinyint[], b blob)[] [1 3]",
			read: `[{"a":[1,2,255],"b":"\\xFFa"},{"a":[1,2,255],"b":null}]`},
		{sample: `BYTES "\\x00" SPELLED`, wantType: "blob", read: `"\\xFFa" "\\x00" "\\xFFa"`},
		// These are the columns that 0.12.0 inferred for the same values.
		{sample: "[0.25]", later: "FLOATS2", wantType: "double[]", read: `[0.25] [0.5,"NaN"]`},
		{sample: "[[1]]", later: "TALL", wantType: "bigint[][]", read: "[[1]] [[1],[2],[255]]"},
		{sample: `"a"`, later: "SPELLED", wantType: "text", read: `"a" "\\xFFa"`},
		{declared: "real[]", later: "DOUBLE FLOATS3", wantType: "real[]", read: "[0.10000000149011612,2.0] [1.0,2.0,3.0]"},
		{declared: "text", later: "FLOATS3 [FLOATS2]", wantType: "text", read: `"[1.0,2.0,3.0]" "[[0.5,null]]"`},
	} {
		t.Run(c.declared+c.sample+" "+c.later, func(t *testing.T) {
			e := NewEncoding([]connector.Column{{Name: "v", Type: c.declared}})
			if c.declared == "" {
				e = NewEncoding(nil)
				if err := e.RestoreSchema(encodingOfValues(c.sample).Schema()); err != nil {
					t.Fatal(err)
				}
			}
			file := encodeValues(t, e, c.sample+" "+c.later)
			if got := typeInFile(t, file); got != c.wantType {
				t.Errorf("got the type %s, want %s", got, c.wantType)
			}
			wantValues(t, file, c.read)
		})
	}
}

func TestRejectedBuffersLeaveNoTrace(t *testing.T) {
	for _, c := range []struct{ sample, later, wantErr string }{
		{"WIDE", "TALL", `.v is "<uint8 array 3x1>", but the first rows gave it the shape [1 3]: for any shape, set its type to utinyint[][]`},
		{"WIDE", "[[1],[2],[3]]", "another shape"},
		{"WIDE", "[1,2,3,4]", "another shape"},
		{"WIDE", "[1,2]", "another shape"},
		{"[WIDE]", "TALL", "another shape"},
		{"FLOATS3", "COMPLEX", "complex64, for which Parquet has no type"},
		{"[[1]]", "RECORDS", "return one array for each field"},
		{"FLOATS3", "BYTES", `.v is "<2 bytes>"`},
		{"FLOATS3", "WIDE", "the type real"},
		{`"a"`, "BYTES", "the type text"},
		{"null", "[BYTES]", `.v is ["<2 bytes>"]`},
		{`{"a":FLOATS3,"b":1}`, `{"a":FLOATS2,"b":"x"}`, ".v.b is"},
	} {
		e := encodingOfValues(c.sample)
		lines, buffers := linesWithBuffers(c.later + " " + c.sample)
		rows := e.NewRowBuffer()
		if err := rows.Add(lines[0], buffers); !strings.Contains(fmt.Sprint(err), c.wantErr) {
			t.Errorf("%s after %s: got %v, want %s", c.later, c.sample, err, c.wantErr)
		}
		if err := rows.Add(lines[1], buffers); err != nil || !bytes.Equal(taptest.Must(rows.Finish()), encodeValues(t, e, c.sample)) {
			t.Errorf("%s has changed the file of %s, or: %v", c.later, c.sample, err)
		}
	}
}

func TestJoinKeepsCommonShapes(t *testing.T) {
	const even, uneven = `{"a":FLOATS3,"b":WIDE,"c":FLOATS2}`, `{"a":FLOATS2,"b":WIDE,"c":FLOATS2}`
	e := encodingOfValues(even)
	joined, err := joinFiles(encodeValues(t, e, even), encodeValues(t, e, uneven), encodeValues(t, e, even))
	if want := "struct(a real[], b utinyint[], c real[]) [1 3] [2]"; err != nil || typeInFile(t, joined) != want {
		t.Errorf("got %s, %v; want %s", typeInFile(t, joined), err, want)
	}

	wide := encodeValues(t, encodingOfValues("WIDE"), "WIDE")
	if _, err := joinFiles(wide, encodeValues(t, encodingOfValues("TALL"), "TALL")); !strings.Contains(fmt.Sprint(err), "shape of .v") {
		t.Errorf("joining two shapes gives %v", err)
	}
	adopted := taptest.Must(NewEncoding(nil).(connector.SeriesEncoding).SchemaOf("", pqfile.SectionOf(wide)))
	if want := encodingOfValues("WIDE").Schema(); !bytes.Equal(adopted, want) {
		t.Errorf("adopted %s, want %s", adopted, want)
	}
}

func TestInputTypesWithBuffers(t *testing.T) {
	for _, c := range []struct{ input, value, wantType string }{
		{"blob", "SPELLED", "blob"},
		{"double[]", "FLOATS3", "double[]"},
		{"blob", "FLOATS3", "real[] [3]"},
		{"utinyint[]", "WIDE", "utinyint[] [1 3]"},
	} {
		e := NewInputEncoding(nil)
		lines, buffers := linesWithBuffers(c.value)
		inputs := []connector.InputTable{{Columns: []connector.Column{{Name: "v", Type: c.input}}}}
		if err := e.ChooseSchema(lines, buffers, inputs, slog.New(slog.DiscardHandler)); err != nil {
			t.Fatal(err)
		}
		if got := typeInFile(t, encodeValues(t, e, c.value)); got != c.wantType {
			t.Errorf("%s for a column of %s: got %s, want %s", c.value, c.input, got, c.wantType)
		}
	}
}

// TestRandomArraysSurvive compares the rows of a file with the JSON of the arrays, across chunks, pages and row groups.
func TestRandomArraysSurvive(t *testing.T) {
	dtypes := []docbuffer.DType{"bool", "int8", "int16", "int32", "int64", "uint8", "uint16", "uint32", "uint64", "float16", "bfloat16", "float32", "float64"}
	for seed := range 12 * len(dtypes) {
		source := rand.NewChaCha8([32]byte{byte(seed)})
		random, dtype, isEven := rand.New(source), dtypes[seed%len(dtypes)], seed%2 == 0
		shape := make([]int, random.IntN(4))
		buffers, lines, want := docbuffer.NewSet(), [][]byte(nil), ""
		for row := range 6 {
			length := 1
			for i := range shape {
				if row == 0 || !isEven {
					shape[i] = random.IntN(1 << (13 / len(shape)) >> random.IntN(3))
				}
				length *= shape[i]
			}
			data := make([]byte, length*dtype.ItemSize())
			_, _ = source.Read(data) // Read never fails.
			array := docbuffer.New(0, docbuffer.Descriptor{Kind: docbuffer.Array, DType: dtype, Shape: slices.Clone(shape)}, data)
			buffers.Add(&array)
			lines = append(lines, fmt.Appendf(nil, `{"v":[{"a":%s},null]}`, array.AppendReference(nil)))
			if array.Notation = docbuffer.JavaScript; isEven && len(shape) > 1 && length > 0 {
				array.Shape = []int{length}
			}
			want += fmt.Sprintf(`{"v":[{"a":%s},null]}`+"\n", coltype.JSONOfBuffer(&array))
		}
		e := NewEncoding(nil)
		e.InferSchema(lines, buffers)
		var groups [][]byte
		for group := range slices.Chunk(lines, 3) {
			rows, chunk := e.NewRowBuffer().(connector.ChunkedRowBuffer), e.NewRowBuffer().(connector.ChunkedRowBuffer)
			for _, line := range group {
				if err := chunk.Add(line, buffers); err != nil {
					t.Fatalf("seed %d: %v", seed, err)
				}
				chunk.EncodePending()
				rows.MoveFrom(chunk)
			}
			groups = append(groups, taptest.Must(rows.Finish()))
		}
		got, err := readLines(taptest.Must(joinFiles(groups...)))
		if got, want = numberSpellings.Replace(got), numberSpellings.Replace(want); err != nil || got != want {
			t.Errorf("seed %d, %s %v: got %.200s, %v; want %.200s", seed, dtype, shape, got, err, want)
		}
	}
}

// numberSpellings removes the differences between the floats of a tap and those of JavaScript.
var numberSpellings = strings.NewReplacer("-0.0,", "0,", "-0.0]", "0]", "-0.0}", "0}", ".0,", ",", ".0]", "]", ".0}", "}", "e+", "e")

func TestOnlyCompressibleBuffersAreCompressed(t *testing.T) {
	noise := make([]byte, 3*bufferPageBytes/2)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise) // Read never fails.
	weak := slices.Clone(noise)                    // zstd would save a few percent.
	for i := 0; i < len(weak); i += 2 {
		weak[i] &= 127
	}
	for _, c := range []struct {
		data     []byte
		isStored bool
	}{{noise, true}, {weak, true}, {make([]byte, len(noise)), false}} {
		b := docbuffer.New(0, docbuffer.Descriptor{Kind: docbuffer.Bytes}, c.data)
		rows := NewEncoding([]connector.Column{{Name: "v", Type: "blob"}}).NewRowBuffer()
		if err := rows.Add(fmt.Appendf(nil, `{"v":%s}`, b.AppendReference(nil)), docbuffer.NewSet(b)); err != nil {
			t.Fatal(err)
		}
		file := taptest.Must(rows.Finish())
		if isStored := len(file) > len(c.data); isStored != c.isStored {
			t.Errorf("%d bytes became %d, want stored: %v", len(c.data), len(file), c.isStored)
		}
		if got, err := readLines(file); err != nil || got != `{"v":`+string(docbuffer.AppendSpelledBytes(nil, c.data))+"}\n" {
			t.Errorf("got %.60s, %v", got, err)
		}
	}
}

// BenchmarkEmbeddings encodes and appends 4,096 vectors of 384 floats.
func BenchmarkEmbeddings(b *testing.B) {
	random, buffers, lines := rand.New(rand.NewPCG(1, 2)), docbuffer.NewSet(), [][]byte(nil)
	for i := range 4096 {
		vector := make([]float32, 384)
		for k := range vector {
			vector[k] = float32(random.NormFloat64())
		}
		array := newArray("float32", vector, len(vector))
		buffers.Add(&array)
		lines = append(lines, fmt.Appendf(nil, `{"id":%d,"vector":%s}`, i, array.AppendReference(nil)))
	}
	e := NewEncoding(nil)
	e.InferSchema(lines, buffers)
	b.SetBytes(int64(buffers.Bytes()))
	for b.Loop() {
		rows := e.NewRowBuffer()
		for _, line := range lines {
			if err := rows.Add(line, buffers); err != nil {
				b.Fatal(err)
			}
		}
		if err := e.Join(io.Discard, []*io.SectionReader{pqfile.SectionOf(taptest.Must(rows.Finish()))}); err != nil {
			b.Fatal(err)
		}
	}
}
