package whole

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/state/store"
	"weir/internal/tier"
	"weir/node/tap"
	"weir/stream"
)

func memory(t *testing.T) store.Store {
	st := store.OpenInMemory()
	t.Cleanup(func() { st.Close() })
	return st
}

// takeOver opens a shard as a node does that has nothing but its store.
func takeOver(t *testing.T, cfg Config, st store.Store) *halves {
	t.Helper()
	cfg.Dir = t.TempDir()
	tap, sink, err := Over(cfg, st, func() bool { return true })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { sink.Close() })
	return &halves{t: t, tap: tap.(*output), sink: sink}
}

func (h *halves) expect(at stream.Position, want ...string) stream.Position {
	h.t.Helper()
	got, behind := h.read(at, len(want))
	if !slices.Equal(got, want) {
		h.t.Fatalf("got %.40q, want %.40q", got, want)
	}
	return behind
}

// failing is a store whose owner is deposed after so many commits.
type failing struct {
	store.Store
	left   int
	depose func()
}

func (f *failing) Commit(ctx context.Context, b *store.Batch) error {
	if f.left == 0 {
		f.depose()
		return errors.New("deposed")
	}
	f.left--
	return f.Store.Commit(ctx, b)
}

// TestStoredResultIsOfOneRun changes the owner after each commit, and in the middle of the result, of a program that never prints the same.
func TestStoredResultIsOfOneRun(t *testing.T) {
	tier.Slow(t)
	for commits := range 5 {
		var printed []string
		runs := 0
		cfg := Config{Print: func(_ context.Context, stdin io.Reader, stdout io.Writer) error {
			if text, err := io.ReadAll(stdin); string(text) != "a\nb\n" {
				t.Errorf("the input is %q, %v", text, err)
			}
			runs++
			printed = slices.Repeat([]string{strings.Repeat(fmt.Sprint(runs), moveBytes/4/runs/runs)}, 5)
			_, err := fmt.Fprintln(stdout, strings.Join(printed, "\n"))
			return err
		}}
		st := memory(t)
		takeOver(t, cfg, st).write("a")
		takeOver(t, cfg, st).write("b")

		ctx, depose := context.WithCancel(t.Context())
		h := takeOver(t, cfg, &failing{st, commits, depose})
		h.tap.End()
		r, err := h.tap.Open(ctx, "result", nil)
		if err != nil {
			t.Fatal(err)
		}
		_, _, err = r.Next(ctx)
		r.Close()

		h = takeOver(t, cfg, st)
		h.tap.End()
		_, at := h.read(nil, 2)
		if err == nil && runs > 1 {
			t.Errorf("after %d commits: the program ran again, though a line was out", commits)
		}
		h = takeOver(t, cfg, st)
		h.tap.End()
		h.expect(at, append(printed[2:], "end")...)
	}
}

func TestStoredEveryFreesItsPeriods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg, st := Config{Run: count, Every: time.Minute}, memory(t)
		var at stream.Position
		var keys []int
		for range 4 {
			h := takeOver(t, cfg, st)
			if err := h.sink.Write(t.Context(), []stream.Record{{Out: stream.Out{Body: []byte("a\na")}}}, stream.Seen{Whole: true}); err != nil {
				t.Fatal(err)
			}
			h = takeOver(t, cfg, st)
			at = h.expect(at, "a 2")
			h.tap.Forget(at)
			n := 0
			st.Scan(nil, nil, func(_, _ []byte) bool { n++; return true })
			keys = append(keys, n)
		}
		if keys[3] != keys[0] {
			t.Errorf("the keys grow: %v", keys)
		}
	})
}

func TestStoredSecondRun(t *testing.T) {
	for want, cfg := range map[string]Config{
		"b 1":     {Run: count},
		"a 3":     {Run: count, Pure: true, Replaces: true, Accumulates: true},
		"refused": {Run: count, Replaces: true},
	} {
		st := memory(t)
		h := takeOver(t, cfg, st)
		h.write("a", "a")
		h.tap.End()
		at := h.expect(nil, "a 2", "end")
		h = takeOver(t, cfg, st)
		if want == "refused" {
			if err := h.sink.Write(t.Context(), make([]stream.Record, 1), stream.Seen{}); !errors.Is(err, errPart) {
				t.Errorf("a result of the late lines alone: %v", err)
			}
			continue
		}
		h.write("b")
		h.tap.End()
		h.expect(at, want, "end")
	}
}

func TestStoredWithoutInput(t *testing.T) {
	h := takeOver(t, Config{Run: count}, memory(t))
	h.tap.End()
	h.expect(nil, " 0", "end")
}

func TestStoredExact(t *testing.T) {
	cfg := Config{Exact: true, Tap: tap.Config{RecordMax: 4}, Print: func(_ context.Context, _ io.Reader, stdout io.Writer) error {
		_, err := io.WriteString(stdout, "0123456789")
		return err
	}}
	st := memory(t)
	h := takeOver(t, cfg, st)
	h.tap.End()
	at := h.expect(nil, "0123")
	takeOver(t, cfg, st).expect(at, "4567", "89")
}

func TestStoredSeenNoteAndFormat(t *testing.T) {
	cfg, st := Config{Run: count, Format: "sums"}, memory(t)
	h := takeOver(t, cfg, st)
	h.write("a", "b", "c")
	err := errors.Join(h.tap.Note([]byte("note")), h.sink.Write(t.Context(), nil, stream.Seen{Source: 1, Bytes: []byte("W"), Whole: true}))
	if err != nil {
		t.Fatal(err)
	}
	takeOver(t, cfg, st).write("d")
	h = takeOver(t, cfg, st)
	if seen, err := h.sink.Load(t.Context(), 1); string(seen) != "Wd" || string(h.tap.Noted()) != "note" {
		t.Errorf("seen %q, %v; noted %q", seen, err, h.tap.Noted())
	}
	if bytes, _, _ := h.tap.Waits(); bytes != 8 {
		t.Errorf("%d bytes wait", bytes)
	}
	if _, _, err := Over(Config{Format: "others"}, st, nil); !errors.Is(err, errFormat) {
		t.Errorf("another format: %v", err)
	}
}
