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

// unpack makes a block of equal lines of each record.
func unpack(lines int) stream.Handler {
	return stream.Each(func(ctx context.Context, _ stream.Record, e stream.Emitter) error {
		return e.Emit(ctx, stream.Out{Body: []byte(strings.Repeat("\nx", lines)[1:])})
	})
}

// lineByLine gives up each line while it is ill. Its first call fails afterwards, so that these letters are made twice.
type lineByLine struct{ ill, called atomic.Bool }

func (h *lineByLine) Handle(ctx context.Context, b *stream.Batch) error {
	if !h.ill.Load() {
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

// The letters of a block's lines are kept once by another node, counted, and replayed one by one.
func TestLettersOfLines(t *testing.T) {
	inCluster(t, "a -> unpack -> work -> b", func(t *testing.T, c *cluster) {
		const lines = 600
		got, work := newCollect(), new(lineByLine)
		work.ill.Store(true)
		a, _ := c.add(Role{Name: "a", Tap: numbered{1}}, letterKeeping)
		c.add(Role{Name: "unpack", Handler: unpack(lines)}, letterKeeping)
		c.add(Role{Name: "work", Handler: work}, letterKeeping)
		c.add(Role{Name: "b", Sink: got}, letterKeeping, func(cfg *Config) { cfg.DataDir = t.TempDir() })
		counted := func(n int) func(api.Status) bool {
			return func(st api.Status) bool {
				return finished(st) && len(st.Pipelines[0].Dead) == 1 && st.Pipelines[0].Dead[0].Letters == n
			}
		}
		c.until("each line has a letter", counted(lines))
		list, err := a.letters.List(t.Context(), api.Pick{})
		if err != nil || len(list.Letters)+list.More != lines {
			t.Fatalf("%d letters and %d more, %v", len(list.Letters), list.More, err)
		}
		work.ill.Store(false)
		if _, err := replay(t, a, api.Pick{IDs: []string{list.Letters[0].ID}}); err != nil {
			t.Fatal(err)
		}
		c.until("one letter is gone", counted(lines-1))
		if bodies := got.copy(); len(bodies) != 1 || bodies["x"] != 1 {
			t.Errorf("written: %v", bodies)
		}
	})
}
