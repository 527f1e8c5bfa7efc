package cmdchain

import (
	"context"
	"os"
	"testing"

	"weir/stream"
)

// discardEmitter drops everything that a handler emits.
type discardEmitter struct{ stream.Emitter }

func (discardEmitter) Emit(context.Context, stream.Out) error { return nil }

// With Handler.Spans, a failed block is retried on another node only if it holds complete JSON values. After any other
// failure, the caller processes the remaining input by itself.
func TestSpanningBlockIsRetriedOnlyIfJSONIsComplete(t *testing.T) {
	failingStep := Step{Run: func(context.Context, *os.File, *os.File) error {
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
		h := &Handler{Commands: []Step{failingStep}, Spans: true, End: c.end}
		r := stream.Record{Attempt: c.attempt}
		r.Body = []byte(c.block)
		if err := h.HandleBlock(t.Context(), r, discardEmitter{}); (err != nil) != c.retried {
			t.Errorf("%s: %v", name, err)
		}
	}
}
