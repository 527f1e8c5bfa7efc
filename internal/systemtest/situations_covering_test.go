package systemtest

import (
	"cmp"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// A coveringArray is a small set of test cases, or rows, in which every valid pair of values occurs. A row has the index
// of one value for each dimension.
//
// The construction is greedy, as in AETG. For each pair that no row has yet, it samples possible rows with that pair, and
// adds the one with the most new pairs that is not rejected. If there is none, the pair is excluded.
type coveringArray struct {
	sizes []int // the number of values in each dimension
	// Both functions return "" for a valid row. whyRejected may be slow, since it sees few rows.
	whyImpossible, whyRejected func(row []int) string
	rng                        *rand.Rand

	rows     [][]int
	covered  map[valuePair]bool
	excluded map[valuePair]string // the most common reason why the pair's rows are invalid
}

// A dimensionValue is one value of one dimension, both given by their index.
type dimensionValue struct{ dimension, value int }

// A valuePair has values of two dimensions, the lower dimension first.
type valuePair [2]dimensionValue

const (
	// candidatesPerRow is the size of a sample. If a quarter of a pair's rows are valid, one sample in 10^8 misses them.
	candidatesPerRow = 64
	// rowStride is a prime above the size of any dimension, so steps of this length visit every row once.
	rowStride = 1_000_003
)

func newCoveringArray(seed uint64, sizes []int, whyImpossible, whyRejected func([]int) string) *coveringArray {
	return &coveringArray{
		sizes: sizes, whyImpossible: whyImpossible, whyRejected: whyRejected, rng: rand.New(rand.NewPCG(seed, 0)),
		covered: make(map[valuePair]bool), excluded: make(map[valuePair]string),
	}
}

// coverAllPairs adds rows until each pair is covered or excluded.
func (a *coveringArray) coverAllPairs() {
	for _, pair := range a.allPairs() {
		if a.covered[pair] {
			continue
		}
		if reason := a.addRowWith(pair[:]...); reason != "" {
			a.excluded[pair] = reason
		}
	}
}

func (a *coveringArray) allPairs() (pairs []valuePair) {
	for i := range a.sizes {
		for j := i + 1; j < len(a.sizes); j++ {
			for k := range a.sizes[i] * a.sizes[j] {
				pairs = append(pairs, valuePair{{i, k / a.sizes[j]}, {j, k % a.sizes[j]}})
			}
		}
	}
	return pairs
}

// addRowWith adds a valid row that has the given values. If there is none, it returns the most common reason.
func (a *coveringArray) addRowWith(values ...dimensionValue) (reason string) {
	var candidates [][]int
	reasons := make(map[string]int)
	for row := range a.rowsWith(values) {
		if reason := a.whyImpossible(row); reason != "" {
			reasons[reason]++
			continue
		}
		candidates = append(candidates, row)
		if len(candidates) == candidatesPerRow {
			break
		}
	}
	if len(candidates) > 0 {
		clear(reasons)
	}
	slices.SortStableFunc(candidates, func(x, y []int) int { return cmp.Compare(len(a.newPairs(y)), len(a.newPairs(x))) })
	for _, row := range candidates {
		if reason := a.whyRejected(row); reason != "" {
			reasons[reason]++
			continue
		}
		for _, pair := range a.newPairs(row) {
			a.covered[pair] = true
		}
		a.rows = append(a.rows, row)
		return ""
	}
	return slices.MaxFunc(slices.Sorted(maps.Keys(reasons)), func(x, y string) int { return cmp.Compare(reasons[x], reasons[y]) })
}

// rowsWith yields all rows that have the given values, in a scattered order.
func (a *coveringArray) rowsWith(values []dimensionValue) iter.Seq[[]int] {
	choices := slices.Clone(a.sizes)
	for _, v := range values {
		choices[v.dimension] = 1
	}
	total := 1
	for _, n := range choices {
		total *= n
	}
	return func(yield func([]int) bool) {
		index := a.rng.IntN(total)
		for range total {
			index = (index + rowStride) % total
			row, rest := make([]int, len(choices)), index
			for i, n := range choices {
				row[i], rest = rest%n, rest/n
			}
			for _, v := range values {
				row[v.dimension] = v.value
			}
			if !yield(row) {
				return
			}
		}
	}
}

func (a *coveringArray) newPairs(row []int) (pairs []valuePair) {
	for i := range row {
		for j := i + 1; j < len(row); j++ {
			if pair := (valuePair{{i, row[i]}, {j, row[j]}}); !a.covered[pair] {
				pairs = append(pairs, pair)
			}
		}
	}
	return pairs
}

func TestCoveringArray(t *testing.T) {
	// Together, these rules also exclude a pair that neither names: 0 in the first dimension with 0 in the third.
	reasonIf := map[bool]string{true: "invalid"}
	whyImpossible := func(row []int) string { return reasonIf[row[0] == 0 && row[1] != 0] }
	whyRejected := func(row []int) string { return reasonIf[row[1] == 0 && row[2] == 0] }
	for seed := range uint64(20) {
		a := newCoveringArray(seed, []int{6, 5, 4, 3, 2}, whyImpossible, whyRejected)
		a.coverAllPairs()
		if len(a.excluded) != 6 || len(a.rows) > 40 {
			t.Errorf("seed %d: %d rows exclude %v, want at most 40 rows and 6 pairs", seed, len(a.rows), a.excluded)
		}
		for _, p := range a.allPairs() {
			occurs := slices.ContainsFunc(a.rows, func(row []int) bool {
				isValid := whyImpossible(row) == "" && whyRejected(row) == ""
				return isValid && row[p[0].dimension] == p[0].value && row[p[1].dimension] == p[1].value
			})
			if occurs == (a.excluded[p] != "") {
				t.Errorf("seed %d: pair %v: occurs = %t, excluded = %q", seed, p, occurs, a.excluded[p])
			}
		}
	}
}
