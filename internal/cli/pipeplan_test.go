package cli

import "testing"

// TestPlanKeepsJSONApart checks what starts again together with jq: only commands that print the same lines each time.
func TestPlanKeepsJSONApart(t *testing.T) {
	for next, want := range map[string]int{"cut -c 1": 1, "./post": 2, "gzip": 2} {
		if plan, err := planPipe(pipeConfig{Commands: []string{"jq -c .", next}}); err != nil || len(plan) != want {
			t.Errorf("jq and %s are %d segments, want %d: %v", next, len(plan), want, err)
		}
	}
}
