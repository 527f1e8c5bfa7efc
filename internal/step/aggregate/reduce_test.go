package aggregate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func TestSorterOrdersByBytes(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	pieces := []string{"a", "b", "\x00\x01", "\xff", "\x80", "a long common part"}
	var s radixSorter
	for range 100 {
		keys := make([][]byte, r.IntN(1<<r.IntN(12)))
		for i := range keys {
			for range r.IntN(12) {
				keys[i] = append(keys[i], pieces[r.IntN(len(pieces))]...)
			}
		}
		var got [][]byte
		for _, e := range s.sort(len(keys), func(i int) []byte { return keys[i] }) {
			got = append(got, keys[e.index])
		}
		slices.SortFunc(keys, bytes.Compare)
		if !slices.EqualFunc(got, keys, bytes.Equal) {
			t.Fatalf("got %q\nwant %q", got, keys)
		}
	}
}

// A redelivered record may reach a node of another release, which must produce the same partials for it.
func TestItemsKeepTheirOrderInPartials(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	c := mustCompile(t, "", "d=distinct(.);c=collect(.)").NewCombiner()
	for range 50 {
		var lines, firsts, all []string
		counts, values := make(map[string]int), 1+r.IntN(1<<r.IntN(10))
		for range 2 * values {
			n := r.IntN(values)
			line := fmt.Sprintf(`"%*d"`, n%12, n)
			lines = append(lines, line)
			counts[line]++
			if counts[line] == 1 {
				firsts = append(firsts, line)
			}
		}
		slices.Reverse(firsts)
		for _, line := range firsts {
			all = append(all, slices.Repeat([]string{line}, counts[line])...)
		}
		want := "*\t" + strings.Join(firsts, "\x1e") + "\x1f" + strings.Join(all, "\x1e") + "\x1f"
		if got := combineLines(t, c, lines...); !bytes.HasPrefix(got, []byte(want)) {
			t.Fatalf("got %q\nwant %q", got, want)
		}
	}
}

// With this many long values, about twenty pairs have the same tag.
func TestItemsWithCollidingTagsStayDistinct(t *testing.T) {
	const values = 300_000
	table := newTable(nil)
	var c stateCell
	for i := range values {
		table.addItem(&c, fmt.Appendf(nil, `"value %d"`, i), 1)
	}
	if got := len(table.itemsOf(&c)); got != values {
		t.Errorf("%d items, want %d", got, values)
	}
}

func TestReducerUsesSortBufferOnlyWhileKeysRarelyRepeat(t *testing.T) {
	a := mustCompile(t, "k=.", "n=count;m=mean(.)")
	var lines []string
	var got, want strings.Builder
	for i := range 20_000 {
		lines = append(lines, fmt.Sprint(i+1))
		fmt.Fprintf(&want, `{"k":%d,"n":2,"m":%[1]d}`+"\n", i+1)
	}
	rare := combineLines(t, a.NewCombiner(), lines...)
	repeated := bytes.Repeat(combineLines(t, a.NewCombiner(), "0"), 10_000)
	r := a.newReducer(200_000, t.TempDir(), 4)
	r.repeatCheckGroups = 100
	var usedSortBuffer []bool
	probe := readerFunc(func() { usedSortBuffer = append(usedSortBuffer, r.sortBuffer != nil) })
	partials := io.MultiReader(bytes.NewReader(rare), probe, bytes.NewReader(repeated), probe, bytes.NewReader(rare), probe)
	if err := r.reduce(t.Context(), partials, &got); err != nil || got.String() != `{"k":0,"n":10000,"m":0}`+"\n"+want.String() {
		t.Errorf("got %.200s, %v", &got, err)
	}
	if !slices.Equal(usedSortBuffer, []bool{true, false, true}) {
		t.Errorf("it had a pile: %v", usedSortBuffer)
	}
}

func TestPrefetchStopsProducerAfterError(t *testing.T) {
	ended := false
	endless := func(_ context.Context, y yieldFunc) (err error) {
		for err == nil {
			err = y([]byte("key"), []byte("states"))
		}
		ended = true
		return err
	}
	err := prefetchGroups(t.Context(), endless, func(_, _ []byte) error { return io.ErrShortWrite })
	if !errors.Is(err, io.ErrShortWrite) || !ended {
		t.Errorf("got %v, and the source has ended: %v", err, ended)
	}
}
