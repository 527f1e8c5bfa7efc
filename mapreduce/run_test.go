package mapreduce_test

import (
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

// numberedLines returns a reader of the lines 0 to n-1.
func numberedLines(n int) *strings.Reader {
	var b strings.Builder
	for i := range n {
		fmt.Fprintln(&b, i)
	}
	return strings.NewReader(b.String())
}

func identityMap(_ context.Context, line []byte, emit func([]byte) error) error { return emit(line) }

// Every line either produces its results, or is reported as failed.
func TestFailedLinesAreReported(t *testing.T) {
	tier.Slow(t)
	results, failed := 0, make(map[string]string)
	job := mapreduce.Job{
		Input: numberedLines(200),
		Maps: []mapreduce.Map{identityMap, func(_ context.Context, line []byte, emit func([]byte) error) error {
			if i, _ := strconv.Atoi(string(line)); i%50 == 49 {
				return errors.New("it is bad")
			}
			return emit(nil) // An empty result still counts.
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
	job.Input, job.Failed = numberedLines(200), nil
	if err := mapreduce.Run(t.Context(), job); err == nil || !strings.Contains(err.Error(), "it is bad") {
		t.Errorf("without Failed: %v", err)
	}
}

// Run returns when its context is canceled, and when Reduce stops consuming results.
func TestRunStopsOnCancelOrReduceError(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	errStopped, errFull := errors.New("stopped"), errors.New("full")
	err := mapreduce.Run(ctx, mapreduce.Job{Input: numberedLines(10_000), Maps: []mapreduce.Map{identityMap}, Reduce: func(all iter.Seq[[]byte]) error {
		for range all {
			cancel(errStopped)
		}
		return nil
	}})
	if !errors.Is(err, errStopped) {
		t.Errorf("stopped: %v", err)
	}
	for range 10 { // Here all lines have been read at the cancellation, but Reduce has not seen them all.
		ctx, cancel := context.WithCancelCause(t.Context())
		err := mapreduce.Run(ctx, mapreduce.Job{Input: numberedLines(3), Maps: []mapreduce.Map{identityMap}, Reduce: func(all iter.Seq[[]byte]) error {
			for range all {
				cancel(errStopped)
			}
			return nil
		}})
		if !errors.Is(err, errStopped) {
			t.Errorf("stopped behind the last line: %v", err)
		}
	}
	err = mapreduce.Run(t.Context(), mapreduce.Job{Input: numberedLines(10_000), Maps: []mapreduce.Map{identityMap}, Reduce: func(all iter.Seq[[]byte]) error {
		for range all {
			return errFull
		}
		return nil
	}})
	if !errors.Is(err, errFull) {
		t.Errorf("full: %v", err)
	}
	if err := mapreduce.Run(t.Context(), mapreduce.Job{}); err == nil {
		t.Error("a job without anything runs")
	}
}
