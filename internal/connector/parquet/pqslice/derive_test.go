package pqslice

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"weir/internal/record/tableslice"
)

func fileOfLines(t testing.TB, lines []string) []byte {
	return encodeFile(t, inferredEncoding(lines...).NewRowBuffer(), lines...)
}

func linesOfFile(t *testing.T, file []byte) []string {
	text, err := readLines(file)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Fields(text)
}

func deriveOne(t *testing.T, body []byte, info tableslice.Info, result tableslice.Result) tableslice.Output {
	source, err := Open(body, info)
	if err != nil {
		t.Fatal(err)
	}
	outputs, err := source.Derive(result)
	if err != nil || len(outputs) != 1 {
		t.Fatalf("got %d slices and the error %v, want one slice", len(outputs), err)
	}
	return outputs[0]
}

// The rows are large enough for several pages, so some are repeated at the end of one.
func TestMergeCopiesDropsAndRepeatsRows(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	row := func(id int, replaced string) string {
		tags := strings.Repeat(fmt.Sprintf(`"%0300d",`, id), id%4)
		return fmt.Sprintf(`{"id":%d,"replaced":%s,"tags":[%snull],"kind":"k%d"`, id, replaced, tags, id%3)
	}
	var input []string
	for id := range 3000 {
		input = append(input, row(id, "true")+"}")
	}
	body := fileOfLines(t, input)
	for _, copiesOf := range []func() int{func() int { return 1 }, func() int { return 2 }, func() int { return rng.IntN(4) }} {
		var sources []int32
		var made, want []string
		for id := range input {
			for n := range copiesOf() {
				sources, made = append(sources, int32(id)), append(made, fmt.Sprintf(`{"added":%d,"replaced":"r"}`, n))
				want = append(want, fmt.Sprintf(`%s,"added":%d}`, row(id, `"r"`), n))
			}
		}
		output := deriveOne(t, body, tableslice.Info{}, tableslice.Result{File: fileOfLines(t, made), Sources: sources, Merges: true})
		if got := linesOfFile(t, output.Body); !slices.Equal(got, want) || output.Info.Rows != int64(len(want)) {
			t.Errorf("got %d rows that differ from the %d wanted; the first is\n%s\nwant\n%s", len(got), len(want), got[0], want[0])
		}
	}
}

func TestRowsKeepTheirNumbersThroughSeveralFunctions(t *testing.T) {
	body := fileOfLines(t, []string{`{"id":0}`, `{"id":1}`, `{"id":2}`, `{"id":3}`})
	info := tableslice.Info{Rows: 4, FirstRow: 100, File: "a"}
	thinned := deriveOne(t, body, info, tableslice.Result{Sources: []int32{1, 1, 3}, Merges: true})
	source, err := Open(thinned.Body, thinned.Info)
	if err != nil {
		t.Fatal(err)
	}
	separate, err := source.Separate([]int32{1, 2})
	var got []string
	for _, o := range separate {
		got = append(got, fmt.Sprint(o.Info, linesOfFile(t, o.Body), o.IsNumbered))
	}
	if want := []string{`row 102 of a [{"id":1}] true`, `row 104 of a [{"id":3}] true`}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q and the error %v, want %q", got, err, want)
	}
	replaced := deriveOne(t, body, info, tableslice.Result{File: body})
	if later := deriveOne(t, replaced.Body, replaced.Info, tableslice.Result{Sources: []int32{2}, Merges: true}); later.IsNumbered {
		t.Errorf("a row of unknown origin is said to be %v", later.Info)
	}
}

func FuzzDerive(f *testing.F) {
	file := fileOfLines(f, []string{`{"id":0,"tags":["a"]}`, `{"id":1,"tags":[]}`})
	f.Add(file, []byte(nil), []byte{0, 0, 1}, encodeRowNumbers([]int64{5, 5, 9}))
	f.Add(file, file, []byte{1, 1}, "")
	f.Fuzz(func(t *testing.T, body, made, rows []byte, numbers string) {
		if got := decodeRowNumbers(numbers, 3); got != nil && (len(got) != 3 || slices.Min(got) < 0) {
			t.Errorf("got the row numbers %v", got)
		}
		source, err := Open(body, tableslice.Info{})
		if err != nil {
			return
		}
		var sources []int32
		for _, row := range rows {
			sources = append(sources, int32(row))
		}
		if outputs, err := source.Derive(tableslice.Result{File: made, Sources: sources, Merges: true}); err == nil && outputs[0].Info.Rows == 0 {
			t.Error("got a slice without rows")
		}
	})
}
