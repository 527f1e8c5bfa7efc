package pipefile_test

import (
	"fmt"
	"strings"
	"testing"

	"weir/internal/specfile"
)

func parseWithRole(role string) (*specfile.File, error) {
	text := "pipeline: p\ngraph: in -> f -> out\nroles:\n  in: {tap: stdin}\n  f: {" + role + "}\n  out: {sink: stdout}\n"
	return specfile.Parse("p.yaml", []byte(text), nil)
}

func TestBatchKeyValidation(t *testing.T) {
	for role, want := range map[string]string{
		"{lines: 8}, sh: x, mode: line":                       "&{8 50ms} []",
		"{lines: 8, wait: 1s}, http: 'http://h', capacity: 1": "&{8 1s} []",
		"{wait: 1s}, sh: x, mode: line":                       "needs lines",
		"{lines: 8, wait: 1m}, sh: x, mode: line":             "1ms to 10s",
		"{lines: 5000}, sh: x, mode: line":                    "4096",
		"{lines: 8}, jq: .":                                   "is valid only with exec, sh, function or http",
		"{lines: 8}, sh: x":                                   "set mode: line",
		"{lines: 8}, sh: x, mode: frame, order: source":       "move order",
		"{lines: 8}, sh: x, mode: frame, attempts: 1":         "at least 2 attempts",
		"{lines: 8}, sh: x, mode: frame, capacity: 7":         "cannot fill 8 lines",
		"{lines: 8}, http: 'http://h/{json:a}'":               "URL with fields",
		"{lines: 8}, http: {url: 'http://h', method: GET}":    "sends no body",
	} {
		f, err := parseWithRole("batch: " + role)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(f.Roles["f"].Batch, f.Lint())
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", role, got, want)
		}
	}
}

// A node adopts the cluster's batch size, but rejects batches if its program was written without them.
func TestBatchIsAdopted(t *testing.T) {
	cluster, _ := parseWithRole("sh: x, mode: line, batch: {lines: 8}")
	smaller, _ := parseWithRole("sh: x, mode: line, batch: {lines: 2}")
	if f, err := adopt(smaller, cluster.Pipeline, "f"); err != nil || f.Roles["f"].Batch.Lines != 8 {
		t.Errorf("the size was not adopted: %v", err)
	}
	without, _ := parseWithRole("sh: x, mode: line")
	if _, err := adopt(without, cluster.Pipeline, "f"); !strings.Contains(fmt.Sprint(err), "a different batch") {
		t.Errorf("a program without batches: %v", err)
	}
}
