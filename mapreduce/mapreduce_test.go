package mapreduce_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/mapreduce"
)

func Example() {
	counts := make(map[string]int)
	err := mapreduce.Run(context.Background(), mapreduce.Job{
		Input: strings.NewReader("one two two\nthree three three\ntwo one\n"),
		Maps: []mapreduce.Map{func(_ context.Context, line []byte, emit func([]byte) error) error {
			for word := range bytes.FieldsSeq(line) {
				if err := emit(word); err != nil {
					return err
				}
			}
			return nil
		}},
		Reduce: func(words iter.Seq[[]byte]) error {
			for word := range words {
				counts[string(word)]++
			}
			return nil
		},
	})
	fmt.Println(counts, err)
	// Output: map[one:2 three:3 two:3] <nil>
}

// numbers are the lines 0 to n-1.
func numbers(n int) *strings.Reader {
	var b strings.Builder
	for i := range n {
		fmt.Fprintln(&b, i)
	}
	return strings.NewReader(b.String())
}

func same(_ context.Context, line []byte, emit func([]byte) error) error { return emit(line) }

// Each line gives its results or a failure.
func TestFailures(t *testing.T) {
	tier.Slow(t)
	results, failed := 0, make(map[string]string)
	job := mapreduce.Job{
		Input: numbers(200),
		Maps: []mapreduce.Map{same, func(_ context.Context, line []byte, emit func([]byte) error) error {
			if i, _ := strconv.Atoi(string(line)); i%50 == 49 {
				return errors.New("it is bad")
			}
			return emit(nil) // an empty result is one
		}},
		Reduce: func(all iter.Seq[[]byte]) error {
			for range all {
				results++
			}
			return nil
		},
		Failed: func(role, reason string, line []byte) { failed[string(line)] = role + ": " + reason },
	}
	if err := mapreduce.Run(t.Context(), job); err != nil {
		t.Fatal(err)
	}
	if results != 196 || len(failed) != 4 || failed["149"] != "map-2: it is bad" {
		t.Errorf("%d results, and failed: %q", results, failed)
	}
	job.Input, job.Failed = numbers(200), nil
	if err := mapreduce.Run(t.Context(), job); err == nil || !strings.Contains(err.Error(), "it is bad") {
		t.Errorf("without Failed: %v", err)
	}
}

// Run ends with its context, and when Reduce takes no more.
func TestEnds(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	stopped, full := errors.New("stopped"), errors.New("full")
	err := mapreduce.Run(ctx, mapreduce.Job{Input: numbers(10_000), Maps: []mapreduce.Map{same}, Reduce: func(all iter.Seq[[]byte]) error {
		for range all {
			cancel(stopped)
		}
		return nil
	}})
	if !errors.Is(err, stopped) {
		t.Errorf("stopped: %v", err)
	}
	for range 10 { // all lines are read then, and Reduce lacks some
		ctx, cancel := context.WithCancelCause(t.Context())
		err := mapreduce.Run(ctx, mapreduce.Job{Input: numbers(3), Maps: []mapreduce.Map{same}, Reduce: func(all iter.Seq[[]byte]) error {
			for range all {
				cancel(stopped)
			}
			return nil
		}})
		if !errors.Is(err, stopped) {
			t.Errorf("stopped behind the last line: %v", err)
		}
	}
	err = mapreduce.Run(t.Context(), mapreduce.Job{Input: numbers(10_000), Maps: []mapreduce.Map{same}, Reduce: func(all iter.Seq[[]byte]) error {
		for range all {
			return full
		}
		return nil
	}})
	if !errors.Is(err, full) {
		t.Errorf("full: %v", err)
	}
	if err := mapreduce.Run(t.Context(), mapreduce.Job{}); err == nil {
		t.Error("a job without anything runs")
	}
}
