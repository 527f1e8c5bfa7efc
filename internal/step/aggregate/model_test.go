package aggregate

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"math/big"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"weir/internal/tier"
)

// modelValue parses JSON into a value of the reference model: nil, a *big.Rat or a string.
func modelValue(t *testing.T, text string) any {
	if r, ok := new(big.Rat).SetString(text); ok {
		return r
	}
	var v any
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return v
}

func compareValues(a, b any) int {
	parts := func(v any) (int, *big.Rat, string) {
		switch v := v.(type) {
		case *big.Rat:
			return 1, v, ""
		case string:
			return 2, new(big.Rat), v
		}
		return 0, new(big.Rat), ""
	}
	rankA, numberA, textA := parts(a)
	rankB, numberB, textB := parts(b)
	return cmp.Or(rankA-rankB, numberA.Cmp(numberB), strings.Compare(textA, textB))
}

// modelRows is the reference implementation. For documents of the form [key, key, number, value], it returns rows with
// both keys, the count, the sum and mean of the numbers, and the min and max of the values.
func modelRows(documents [][]any) (rows [][]any) {
	byKey := func(a, b []any) int { return slices.CompareFunc(a[:2], b[:2], compareValues) }
	slices.SortFunc(documents, byKey)
	for len(documents) > 0 {
		first, n, numbers, total := documents[0], int64(0), int64(0), new(big.Rat)
		var values []any
		for ; len(documents) > 0 && byKey(first, documents[0]) == 0; documents, n = documents[1:], n+1 {
			if r, ok := documents[0][2].(*big.Rat); ok {
				total, numbers = total.Add(total, r), numbers+1
			}
			if v := documents[0][3]; v != nil {
				values = append(values, v)
			}
		}
		row := []any{first[0], first[1], big.NewRat(n, 1), nil, nil, nil, nil}
		if numbers > 0 {
			f, _ := new(big.Rat).Quo(total, big.NewRat(numbers, 1)).Float64()
			row[3] = total
			row[4], _ = new(big.Rat).SetString(strconv.FormatFloat(f, 'e', -1, 64))
		}
		if len(values) > 0 {
			row[5], row[6] = slices.MinFunc(values, compareValues), slices.MaxFunc(values, compareValues)
		}
		rows = append(rows, row)
	}
	return rows
}

func randomNumber(r *rand.Rand) string {
	sign := []string{"", "-"}[r.IntN(2)]
	switch r.IntN(8) {
	case 0:
		return []string{"null", "0", "-0", "0.0", "1", "1.0", "1e0", "-9223372036854775808", "9223372036854775807"}[r.IntN(9)]
	case 1:
		return fmt.Sprint(sign, r.Uint64()>>r.IntN(12))
	case 2:
		return fmt.Sprintf("%s%d.%de%d", sign, r.IntN(10), r.Uint64()>>r.IntN(64), r.IntN(60)-30)
	case 3:
		return fmt.Sprintf("%s0.%0*d", sign, r.IntN(22), r.IntN(1000))
	case 4, 5:
		return fmt.Sprintf("%s%d.%02d", sign, r.IntN(100), r.IntN(100))
	}
	return fmt.Sprint(sign, r.IntN(1000))
}

func randomString(r *rand.Rand) string {
	pieces := []string{"a", `\u0061`, " ", "é", `\t`, `\"`, `\\`, `\u0000`, `\u0001`, `\u001f`, "/", "/a/long/common/prefix"}
	text := `"`
	for range r.IntN(4) {
		text += pieces[r.IntN(len(pieces))]
	}
	return text + `"`
}

func TestRowsMatchModelForAnyBlockSplit(t *testing.T) {
	a := mustCompile(t, "a=.[0];b=.[1]", "c=count;d=sum(.[2]);e=mean(.[2]);f=min(.[3]);g=max(.[3])")
	for _, seed := range append([]uint64{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12}, tier.FreshSeeds(t, 200)...) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			keys := []string{"null", "1", "1.0"}
			for range r.IntN(1 << r.IntN(6)) {
				keys = append(keys, randomString(r), fmt.Sprint(float64(r.IntN(4000)-2000)/8))
			}
			var lines []string
			var documents [][]any
			for range 300 {
				texts := []string{keys[r.IntN(len(keys))], keys[r.IntN(len(keys))], randomNumber(r), randomNumber(r)}
				if r.Uint64N(4) < seed%4 {
					texts[3] = randomString(r)
				}
				lines = append(lines, "["+strings.Join(texts, ",")+"]")
				documents = append(documents, []any{modelValue(t, texts[0]), modelValue(t, texts[1]), modelValue(t, texts[2]), modelValue(t, texts[3])})
			}
			var singleBlock strings.Builder
			if err := a.Reduce(t.Context(), bytes.NewReader(combineLines(t, a.NewCombiner(), lines...)), &singleBlock, ""); err != nil {
				t.Fatal(err)
			}
			checkRows(t, singleBlock.String(), modelRows(documents))
			for range 3 {
				if got := aggregateInRandomBlocks(t, r, a, lines); got != singleBlock.String() {
					t.Fatalf("divided:\n%s\nin one block:\n%s", got, &singleBlock)
				}
			}
		})
	}
}

func checkRows(t *testing.T, got string, want [][]any) {
	lines := slices.Collect(strings.Lines(got))
	if len(lines) != len(want) {
		t.Fatalf("%d rows, want %d", len(lines), len(want))
	}
	for i, line := range lines {
		var row map[string]json.RawMessage
		if err := json.Unmarshal([]byte(line), &row); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		for j, name := range strings.Split("abcdefg", "") {
			if compareValues(modelValue(t, string(row[name])), want[i][j]) != 0 {
				t.Fatalf("row %d is %s, want %s = %v", i, line, name, want[i][j])
			}
		}
	}
}

// aggregateInRandomBlocks aggregates lines in random blocks, shuffles the partials, and reduces them with a tiny table.
func aggregateInRandomBlocks(t *testing.T, r *rand.Rand, a *Aggregate, lines []string) string {
	r.Shuffle(len(lines), func(i, j int) { lines[i], lines[j] = lines[j], lines[i] })
	c := a.NewCombiner()
	var partials [][]byte
	for block := range slices.Chunk(lines, 1+r.IntN(50)) {
		partials = slices.AppendSeq(partials, bytes.Lines(combineLines(t, c, block...)))
	}
	r.Shuffle(len(partials), func(i, j int) { partials[i], partials[j] = partials[j], partials[i] })
	reducer := newSpillingReducer(a, t.TempDir())
	reducer.spillThreshold, reducer.spill.fanIn = 1000+r.IntN(5000), 2+r.IntN(5)
	reducer.repeatCheckGroups = 1 + r.IntN(30)
	var rows strings.Builder
	if err := reducer.reduce(t.Context(), bytes.NewReader(bytes.Join(partials, nil)), &rows); err != nil {
		t.Fatal(err)
	}
	return rows.String()
}
