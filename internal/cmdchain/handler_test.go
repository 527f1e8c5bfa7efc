package cmdchain

import (
	"context"
	"os"
	"testing"

	"weir/stream"
)

// discard drops what a handler emits.
type discard struct{ stream.Emitter }

func (discard) Emit(context.Context, stream.Out) error { return nil }

// TestFailureWhereValuesSpan checks which failed blocks another node gets. After any other, the caller does all the work alone.
func TestFailureWhereValuesSpan(t *testing.T) {
	fails := Step{Run: func(context.Context, *os.File, *os.File) error {
		return &CommandError{Code: 3, Reason: "no such function"}
	}}
	for name, c := range map[string]struct {
		block   string
		attempt int
		end     func(error)
		retried bool
	}{
		"whole values":   {"1\n{\n}\n", 1, nil, true},
		"a value is cut": {"1\n{\n", 1, nil, false},
		"last attempt":   {"1\n", stream.AttemptsDefault, nil, false},
		"no cluster":     {"1\n", 1, func(error) {}, false},
	} {
		h := &Handler{Commands: []Step{fails}, Spans: true, End: c.end}
		r := stream.Record{Attempt: c.attempt}
		r.Body = []byte(c.block)
		if err := h.HandleBlock(t.Context(), r, discard{}); (err != nil) != c.retried {
			t.Errorf("%s: %v", name, err)
		}
	}
}
