package driver

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestFailedToolIsNotRunAgain(t *testing.T) {
	var order []string
	failure := errors.New("it broke")
	results, err := RunInterleaved(t.Context(), 3, []string{"a", "b"}, func(tool string, run int) (int, error) {
		order = append(order, fmt.Sprint(tool, run))
		if tool == "a" && run == 1 {
			return 0, failure
		}
		return run, nil
	})
	if got, want := fmt.Sprint(order, results), "[a0 b0 a1 b1 b2] [[] [0 1 2]]"; got != want || !errors.Is(err, failure) {
		t.Errorf("got %s and the error %v, want %s and %v", got, err, want, failure)
	}
}

func TestTablePadsRowsAndMarksMissedTargets(t *testing.T) {
	var got strings.Builder
	table := NewTable(&got, "job", "time", "rate")
	table.PrintRow("a", FormatMaxTarget(2, 1.5, " s"), FormatMinTarget(2, 1.5, ""))
	table.PrintRow("b")
	if want := "| job | time | rate |\n|---|---|---|\n| a | 1.5 s: missed | 1.5 |\n| b | | |\n"; got.String() != want {
		t.Errorf("got\n%swant\n%s", &got, want)
	}
}
