package node

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"weir/node/api"
	"weir/stream"
)

// blockHandler returns a handler that emits, for each record, a block with the given number of identical lines.
func blockHandler(lines int) stream.Handler {
	return stream.Each(func(ctx context.Context, _ stream.Record, e stream.Emitter) error {
		return e.Emit(ctx, stream.Out{Body: []byte(strings.Repeat("\nx", lines)[1:])})
	})
}

// lineRejectingHandler dead-letters every line while failing is set. Its first call then fails with a retry, so that
// the same dead letters are produced twice.
type lineRejectingHandler struct{ failing, called atomic.Bool }

func (h *lineRejectingHandler) Handle(ctx context.Context, b *stream.Batch) error {
	if !h.failing.Load() {
		return b.To(0).Emit(ctx, b.Records[0].Out)
	}
	for i, r := range b.Records {
		for k, line := range strings.Split(string(r.Body), "\n") {
			if err := b.PoisonLine(ctx, i, stream.FailedLine{Index: k, Body: []byte(line), Err: fmt.Errorf("line %d", k)}); err != nil {
				return err
			}
		}
	}
	if !h.called.Swap(true) {
		return stream.Retry(0, fmt.Errorf("once more"))
	}
	return nil
}

// The dead letters for the lines of a block are stored once, on another node. They are counted and replayed
// individually.
func TestDeadLettersOfSingleLines(t *testing.T) {
	withCluster(t, "a -> unpack -> work -> b", func(t *testing.T, c *testCluster) {
		const lines = 600
		got, work := newCountingSink(), new(lineRejectingHandler)
		work.failing.Store(true)
		a, _ := c.addNode(Role{Name: "a", Tap: numberedTap{1}}, enableDeadLetters)
		c.addNode(Role{Name: "unpack", Handler: blockHandler(lines)}, enableDeadLetters)
		c.addNode(Role{Name: "work", Handler: work}, enableDeadLetters)
		c.addNode(Role{Name: "b", Sink: got}, enableDeadLetters, func(cfg *Config) { cfg.DataDir = t.TempDir() })
		counted := func(n int) func(api.Status) bool {
			return func(st api.Status) bool {
				return isFinished(st) && len(st.Pipelines[0].Dead) == 1 && st.Pipelines[0].Dead[0].Letters == n
			}
		}
		c.waitFor("each line has a letter", counted(lines))
		list, err := a.deadLetters.List(t.Context(), api.Pick{})
		if err != nil || len(list.Letters)+list.More != lines {
			t.Fatalf("%d letters and %d more, %v", len(list.Letters), list.More, err)
		}
		work.failing.Store(false)
		if _, err := replayDeadLetters(t, a, api.Pick{IDs: []string{list.Letters[0].ID}}); err != nil {
			t.Fatal(err)
		}
		c.waitFor("one letter is gone", counted(lines-1))
		if bodies := got.snapshot(); len(bodies) != 1 || bodies["x"] != 1 {
			t.Errorf("written: %v", bodies)
		}
	})
}
