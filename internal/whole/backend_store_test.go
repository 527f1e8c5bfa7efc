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

	"weir/internal/connector/text"
	"weir/internal/state/store"
	"weir/internal/tier"
	"weir/stream"
)

func newMemoryStore(t *testing.T) store.Store {
	st := store.OpenInMemory()
	t.Cleanup(func() { st.Close() })
	return st
}

// takeOver opens a shard as its new owner would, with nothing but the store.
func takeOver(t *testing.T, cfg Config, st store.Store) *testRole {
	t.Helper()
	cfg.Dir = t.TempDir()
	tap, sink, err := Over(cfg, st, func() bool { return true })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { sink.Close() })
	return &testRole{t: t, tap: tap.(*resultTap), sink: sink}
}

func (h *testRole) expect(pos stream.Position, want ...string) stream.Position {
	h.t.Helper()
	got, nextPos := h.read(pos, len(want))
	if !slices.Equal(got, want) {
		h.t.Fatalf("got %.40q, want %.40q", got, want)
	}
	return nextPos
}

// failingStore is a store whose owner loses the shard after a number of commits.
type failingStore struct {
	store.Store
	commitsLeft int
	depose      func()
}

func (f *failingStore) Commit(ctx context.Context, b *store.Batch) error {
	if f.commitsLeft == 0 {
		f.depose()
		return errors.New("deposed")
	}
	f.commitsLeft--
	return f.Store.Commit(ctx, b)
}

// The program prints something different on every run. The shard changes its owner after each possible commit, and in
// the middle of the result, and the emitted lines must still all come from one run.
func TestShardResultComesFromSingleRun(t *testing.T) {
	tier.Slow(t)
	for commits := range 5 {
		var printed []string
		runs := 0
		cfg := Config{Print: func(_ context.Context, stdin io.Reader, stdout io.Writer) error {
			if text, err := io.ReadAll(stdin); string(text) != "a\nb\n" {
				t.Errorf("the input is %q, %v", text, err)
			}
			runs++
			printed = slices.Repeat([]string{strings.Repeat(fmt.Sprint(runs), transferBatchBytes/4/runs/runs)}, 5)
			_, err := fmt.Fprintln(stdout, strings.Join(printed, "\n"))
			return err
		}}
		st := newMemoryStore(t)
		takeOver(t, cfg, st).write("a")
		takeOver(t, cfg, st).write("b")

		ctx, depose := context.WithCancel(t.Context())
		h := takeOver(t, cfg, &failingStore{st, commits, depose})
		h.tap.End()
		r, err := h.tap.Open(ctx, "result", nil)
		if err != nil {
			t.Fatal(err)
		}
		_, _, err = r.Next(ctx)
		r.Close()

		h = takeOver(t, cfg, st)
		h.tap.End()
		_, pos := h.read(nil, 2)
		if err == nil && runs > 1 {
			t.Errorf("after %d commits: the program ran again, though a line was out", commits)
		}
		h = takeOver(t, cfg, st)
		h.tap.End()
		h.expect(pos, append(printed[2:], "end")...)
	}
}

func TestShardDeletesKeysOfFinishedPeriods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg, st := Config{Run: countLines, Every: time.Minute}, newMemoryStore(t)
		var pos stream.Position
		var keys []int
		for range 4 {
			h := takeOver(t, cfg, st)
			if err := h.sink.Write(t.Context(), []stream.Record{{Out: stream.Out{Body: []byte("a\na")}}}, stream.Seen{Whole: true}); err != nil {
				t.Fatal(err)
			}
			h = takeOver(t, cfg, st)
			pos = h.expect(pos, "a 2")
			h.tap.Forget(pos)
			n := 0
			st.Scan(nil, nil, func(_, _ []byte) bool { n++; return true })
			keys = append(keys, n)
		}
		if keys[3] != keys[0] {
			t.Errorf("the keys grow: %v", keys)
		}
	})
}

func TestShardHandlesRecordsOfSecondRun(t *testing.T) {
	for want, cfg := range map[string]Config{
		"b 1":     {Run: countLines},
		"a 3":     {Run: countLines, Pure: true, Replaces: true, Accumulates: true},
		"refused": {Run: countLines, Replaces: true},
	} {
		st := newMemoryStore(t)
		h := takeOver(t, cfg, st)
		h.write("a", "a")
		h.tap.End()
		pos := h.expect(nil, "a 2", "end")
		h = takeOver(t, cfg, st)
		if want == "refused" {
			if err := h.sink.Write(t.Context(), make([]stream.Record, 1), stream.Seen{}); !errors.Is(err, errLateRecords) {
				t.Errorf("a result of the late lines alone: %v", err)
			}
			continue
		}
		h.write("b")
		h.tap.End()
		h.expect(pos, want, "end")
	}
}

func TestShardRunsProgramOverEmptyInput(t *testing.T) {
	h := takeOver(t, Config{Run: countLines}, newMemoryStore(t))
	h.tap.End()
	h.expect(nil, " 0", "end")
}

func TestShardResumesExactResultAfterTakeover(t *testing.T) {
	cfg := Config{Exact: true, Tap: text.Config{RecordMax: 4}, Print: func(_ context.Context, _ io.Reader, stdout io.Writer) error {
		_, err := io.WriteString(stdout, "0123456789")
		return err
	}}
	st := newMemoryStore(t)
	h := takeOver(t, cfg, st)
	h.tap.End()
	pos := h.expect(nil, "0123")
	takeOver(t, cfg, st).expect(pos, "4567", "89")
}

func TestShardPersistsDedupSetNoteAndFormat(t *testing.T) {
	cfg, st := Config{Run: countLines, Format: "sums"}, newMemoryStore(t)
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
	if _, _, err := Over(Config{Format: "others"}, st, nil); !errors.Is(err, errFormatMismatch) {
		t.Errorf("another format: %v", err)
	}
}
