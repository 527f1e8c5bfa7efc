package operator

import (
	"context"
	"errors"
	"io"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"weir/internal/base/varint"
	"weir/internal/state/store"
	"weir/stream"
	"weir/stream/wire"
)

// echoOperator emits each record unchanged, and writes a key to show that it has state. It fails the body "bad", and
// calls Tx.Annotate for the body "stamp".
type echoOperator struct{}

func (echoOperator) Advance(context.Context, *Tx) (bool, error) { return false, nil }

func (echoOperator) Apply(_ context.Context, tx *Tx, rs []stream.Record) error {
	for i, r := range rs {
		switch string(r.Body) {
		case "bad":
			tx.FailLine(i, stream.FailedLine{Index: 3, Body: r.Body, Err: errors.New("it is bad")})
		case "stamp":
			tx.Annotate(r.Body)
		default:
			tx.Set([]byte("used"), nil)
			tx.Emit(r.Out)
		}
	}
	return nil
}

// testHarness runs an echoOperator over a store. Like the context of a real role, its context ends when Run returns.
type testHarness struct {
	*testing.T
	store store.Store
	tap   stream.SpoolTap
	sink  *operatorSink
	ctx   context.Context
	seq   uint64
}

func withHarness(t *testing.T, test func(*testHarness)) {
	synctest.Test(t, func(t *testing.T) {
		st := store.OpenInMemory()
		defer st.Close()
		h := &testHarness{T: t, store: st}
		h.start()
		defer h.stop()
		test(h)
	})
}

func (h *testHarness) start() {
	out, in, err := New(h.store, echoOperator{}, Config{Format: "one", HasEdge: func(string) bool { return false }})
	if err != nil {
		h.Fatal(err)
	}
	ctx, cancel := context.WithCancelCause(h.Context())
	h.tap = out
	h.sink = in.(*operatorSink)
	h.ctx = ctx
	h.sink.Prepare(nil, true)
	go func() { cancel(in.(*operatorSink).Run(ctx)) }() // exits on stop
}

func (h *testHarness) stop() {
	_ = h.sink.Close()
	<-h.ctx.Done()
}

func (h *testHarness) restart() {
	h.stop()
	h.start()
}

func (h *testHarness) write(seen stream.Seen, bodies ...string) error {
	var rs []stream.Record
	for _, body := range bodies {
		rs = append(rs, stream.Record{ID: stream.ID{Seq: h.seq}, Out: stream.Out{Body: []byte(body)}})
		h.seq++
	}
	return h.sink.Write(h.ctx, rs, seen)
}

func (h *testHarness) mustWrite(bodies ...string) {
	if err := h.write(stream.Seen{}, bodies...); err != nil {
		h.Error(err)
	}
}

func (h *testHarness) openReader(pos stream.Position) stream.Reader {
	reader, err := h.tap.Open(h.ctx, "", pos)
	if err != nil {
		h.Fatal(err)
	}
	return reader
}

func (h *testHarness) expectNext(reader stream.Reader, body string, want error) stream.Position {
	h.Helper()
	out, pos, err := reader.Next(h.ctx)
	if string(out.Body) != body || !errors.Is(err, want) {
		h.Fatalf("read %.20q, %v; want %.20q, %v", out.Body, err, body, want)
	}
	return append(stream.Position(nil), pos...)
}

func (h *testHarness) countKeys(kind byte) (n int) {
	if err := h.store.Scan([]byte{kind}, []byte{kind + 1}, func(_, _ []byte) bool { n++; return true }); err != nil {
		h.Fatal(err)
	}
	return n
}

func TestOutputContinuesAfterRestart(t *testing.T) {
	withHarness(t, func(h *testHarness) {
		h.mustWrite("a")
		h.mustWrite("stamp", "b", "c")
		reader := h.openReader(nil)
		h.expectNext(reader, "a", nil)
		h.expectNext(reader, "", stream.ErrGap)
		pos := h.expectNext(reader, "b", nil)
		h.tap.Forget(pos)
		h.restart()
		h.mustWrite("d")
		h.tap.End()
		reader = h.openReader(pos)
		h.expectNext(reader, "c", nil)
		pos = h.expectNext(reader, "d", nil)
		h.expectNext(reader, "", io.EOF)
		h.tap.Forget(pos)
		if stamp, pages := AnnotationOf(pos), h.countKeys(keyOutbox); string(stamp) != "stamp" || pages > 0 {
			h.Errorf("the last position has the stamp %q, and %d pages are left", stamp, pages)
		}
		if _, _, err := New(h.store, echoOperator{}, Config{Format: "two"}); !errors.Is(err, errFormatMismatch) {
			h.Errorf("another format: %v", err)
		}
	})
}

func TestLateRecordsReopenTheInput(t *testing.T) {
	withHarness(t, func(h *testHarness) {
		h.tap.End()
		h.expectNext(h.openReader(nil), "", io.EOF)
		staleEnd := h.tap.Ending()
		h.mustWrite("a")
		staleEnd()
		<-h.tap.Late()
		reader := h.openReader(nil)
		h.expectNext(reader, "a", nil)
		go func() {
			synctest.Wait()
			h.mustWrite("b")
		}()
		h.expectNext(reader, "b", nil)
		synctest.Wait()
	})
}

func TestDedupSetSurvivesRestart(t *testing.T) {
	withHarness(t, func(h *testHarness) {
		for _, want := range []string{"a", "ab", "abc", "D", "De"} {
			err := h.write(stream.Seen{Source: 7, Bytes: []byte(want[len(want)-1:]), Whole: want == "D"}, "line")
			h.restart()
			if got, _ := h.sink.Load(h.ctx, 7); err != nil || string(got) != want {
				h.Fatalf("loaded %q after %v, want %q", got, err, want)
			}
		}
	})
}

func TestFailedLinesStayUntilAcked(t *testing.T) {
	withHarness(t, func(h *testHarness) {
		h.mustWrite("bad", "a", "bad")
		h.restart()
		h.sink.LowWater(wire.LowWater{Next: 2})
		synctest.Wait()
		lines, err := h.sink.Failed(stream.ID{Seq: 2})
		if err != nil || len(lines) != 1 || lines.Error() != "line 4 of the record: it is bad" || h.countKeys(keyFailedLine) != 1 {
			h.Errorf("got %v, %v, and %d are stored; want only the second", lines, err, h.countKeys(keyFailedLine))
		}
	})
}

func TestFailedLineWithoutDeadLetterStoreCommitsNothing(t *testing.T) {
	withHarness(t, func(h *testHarness) {
		h.sink.Prepare(nil, false)
		err := h.write(stream.Seen{}, "a", "bad")
		if cause := context.Cause(h.ctx); err != context.Canceled || stream.ExitCode(cause) != 65 || h.countKeys(keyOutbox)+h.countKeys(keyDedupSet) > 0 {
			h.Errorf("Write returned %v, Run ended with %v, %d pages", err, cause, h.countKeys(keyOutbox))
		}
	})
}

func TestBackpressureAndDelayedAcks(t *testing.T) {
	withHarness(t, func(h *testHarness) {
		large := strings.Repeat("x", maxUnreadBytes)
		var acked, written atomic.Bool
		h.mustWrite(large)
		h.sink.AfterOutput(func() { acked.Store(true) })
		go func() {
			h.mustWrite("b")
			written.Store(true)
		}()
		if synctest.Wait(); written.Load() {
			h.Error("a full outbox has taken more")
		}
		reader := h.openReader(nil)
		pos := h.expectNext(reader, large, nil)
		h.expectNext(reader, "b", nil)
		if synctest.Wait(); acked.Load() {
			h.Error("the input is acked before its output")
		}
		reader.(stream.AckedReader).Acked(pos)
		if synctest.Wait(); !acked.Load() {
			h.Error("the input is not acked")
		}
	})
}

func FuzzOut(f *testing.F) {
	f.Add([]byte("\x01p\x01k\x02a\n\x01\x01h\x01v"))
	f.Add([]byte("\x00\x00\x00\xff\xff\xff\xff\x0f"))
	f.Fuzz(func(t *testing.T, value []byte) {
		d := valueDecoder{varint.Reader{Rest: value}}
		want := d.readRecord()
		d = valueDecoder{varint.Reader{Rest: appendRecord(nil, want)}}
		if got := d.readRecord(); d.err() != nil || len(d.Rest) > 0 || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v; want %+v", got, d.err(), want)
		}
	})
}

// A window has no output for a record that arrives after the end, until the input ends again. So the tap must report
// open input, or the node would not wait for that second end.
func TestRecordAfterTheEndIsOpenInput(t *testing.T) {
	withHarness(t, func(h *testHarness) {
		h.tap.End()
		h.expectNext(h.openReader(nil), "", io.EOF)
		h.mustWrite("bad")
		if openInput, unreadOutput := h.tap.Holds(); !openInput || unreadOutput {
			h.Errorf("after the end the tap holds open input: %v, output: %v; want only the first", openInput, unreadOutput)
		}
		h.openReader(nil)
		if open, _ := h.tap.Holds(); open {
			h.Error("the input is still open when a reader waits for the next end")
		}
	})
}
