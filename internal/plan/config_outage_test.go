package plan

import (
	"testing"

	"weir/internal/failure/breaker"
	"weir/internal/pipefile"
)

// A shipped role does not know the taps, but stops on a stall only if its input ends and a command waits for that.
func TestOutagePolicyOfShippedRole(t *testing.T) {
	for tap, want := range map[string]breaker.Policy{
		"{file: in.txt}": breaker.StopWhenStalled, "stdin": breaker.StopWhenStalled, "{http: '127.0.0.1:8080'}": breaker.Wait,
	} {
		text := "pipeline: p\ngraph: in -> work -> out\nroles: {in: {tap: " + tap + "}, work: {sh: cat}, out: {sink: stdout}}"
		f, err := pipefile.Parse("/p/weir.yaml", []byte(text), nil, Resolve)
		if err != nil {
			t.Fatal(err)
		}
		f = New(f, RunMode{Place: RemoteCluster}).File()
		if err := Ship(f); err != nil {
			t.Fatal(err)
		}
		f.Pipeline.Owner = "caller"
		shipped, err := pipefile.FromShippedRole(f.Pipeline, "work", "/p", nil)
		if err != nil {
			t.Fatal(err)
		}
		if got := New(shipped, RunMode{}).OutagePolicy(); got != want {
			t.Errorf("%s: got policy %v, want %v", tap, got, want)
		}
	}
}
