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

	"weir/internal/state/store"
	"weir/stream"
	"weir/stream/wire"
)

// echo emits each record, and notes that it has. It fails the body bad, and makes a stamp of the body stamp.
type echo struct{}

func (echo) Advance(context.Context, *Tx) (bool, error) { return false, nil }

func (echo) Apply(_ context.Context, tx *Tx, rs []stream.Record) error {
	for i, r := range rs {
		switch string(r.Body) {
		case "bad":
			tx.FailLine(i, stream.FailedLine{Index: 3, Body: r.Body, Err: errors.New("it is bad")})
		case "stamp":
			tx.Stamp(r.Body)
		default:
			tx.Set([]byte("used"), nil)
			tx.Emit(r.Out)
		}
	}
	return nil
}

// rig runs echo over a store. Its context ends with Run, as that of a role does.
type rig struct {
	*testing.T
	store store.Store
	tap   stream.SpoolTap
	sink  *sink
	ctx   context.Context
	seq   uint64
}

func inRig(t *testing.T, test func(*rig)) {
	synctest.Test(t, func(t *testing.T) {
		st := store.OpenInMemory()
		defer st.Close()
		r := &rig{T: t, store: st}
		r.start()
		defer r.stop()
		test(r)
	})
}

func (r *rig) start() {
	out, in, err := New(r.store, echo{}, Config{Format: "one", HasEdge: func(string) bool { return false }})
	if err != nil {
		r.Fatal(err)
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	r.tap = out
	r.sink = in.(*sink)
	r.ctx = ctx
	r.sink.Prepare(nil, true)
	go func() { cancel(in.(*sink).Run(ctx)) }() // ended by stop
}

func (r *rig) stop() {
	_ = r.sink.Close()
	<-r.ctx.Done()
}

func (r *rig) restart() {
	r.stop()
	r.start()
}

func (r *rig) write(seen stream.Seen, bodies ...string) error {
	var rs []stream.Record
	for _, body := range bodies {
		rs = append(rs, stream.Record{ID: stream.ID{Seq: r.seq}, Out: stream.Out{Body: []byte(body)}})
		r.seq++
	}
	return r.sink.Write(r.ctx, rs, seen)
}

func (r *rig) put(bodies ...string) {
	if err := r.write(stream.Seen{}, bodies...); err != nil {
		r.Error(err)
	}
}

func (r *rig) open(at stream.Position) stream.Reader {
	reader, err := r.tap.Open(r.ctx, "", at)
	if err != nil {
		r.Fatal(err)
	}
	return reader
}

func (r *rig) expect(reader stream.Reader, body string, want error) stream.Position {
	r.Helper()
	out, at, err := reader.Next(r.ctx)
	if string(out.Body) != body || !errors.Is(err, want) {
		r.Fatalf("read %.20q, %v; want %.20q, %v", out.Body, err, body, want)
	}
	return append(stream.Position(nil), at...)
}

func (r *rig) count(kind byte) (n int) {
	if err := r.store.Scan([]byte{kind}, []byte{kind + 1}, func(_, _ []byte) bool { n++; return true }); err != nil {
		r.Fatal(err)
	}
	return n
}

func TestOutputContinuesAfterRestart(t *testing.T) {
	inRig(t, func(r *rig) {
		r.put("a")
		r.put("stamp", "b", "c")
		reader := r.open(nil)
		r.expect(reader, "a", nil)
		r.expect(reader, "", stream.ErrGap)
		at := r.expect(reader, "b", nil)
		r.tap.Forget(at)
		r.restart()
		r.put("d")
		r.tap.End()
		reader = r.open(at)
		r.expect(reader, "c", nil)
		at = r.expect(reader, "d", nil)
		r.expect(reader, "", io.EOF)
		r.tap.Forget(at)
		if stamp, pages := StampOf(at), r.count(keyOutbox); string(stamp) != "stamp" || pages > 0 {
			r.Errorf("the last position has the stamp %q, and %d pages are left", stamp, pages)
		}
		if _, _, err := New(r.store, echo{}, Config{Format: "two"}); !errors.Is(err, errFormat) {
			r.Errorf("another format: %v", err)
		}
	})
}

func TestRecordsTakeBackTheEnd(t *testing.T) {
	inRig(t, func(r *rig) {
		r.tap.End()
		r.expect(r.open(nil), "", io.EOF)
		overtaken := r.tap.Ending()
		r.put("a")
		overtaken()
		<-r.tap.Late()
		reader := r.open(nil)
		r.expect(reader, "a", nil)
		go func() {
			synctest.Wait()
			r.put("b")
		}()
		r.expect(reader, "b", nil)
		synctest.Wait()
	})
}

func TestSeenOutlastsRestart(t *testing.T) {
	inRig(t, func(r *rig) {
		for _, want := range []string{"a", "ab", "abc", "D", "De"} {
			err := r.write(stream.Seen{Source: 7, Bytes: []byte(want[len(want)-1:]), Whole: want == "D"}, "line")
			r.restart()
			if got, _ := r.sink.Load(r.ctx, 7); err != nil || string(got) != want {
				r.Fatalf("loaded %q after %v, want %q", got, err, want)
			}
		}
	})
}

func TestFailedLinesStayUntilAcked(t *testing.T) {
	inRig(t, func(r *rig) {
		r.put("bad", "a", "bad")
		r.restart()
		r.sink.LowWater(wire.LowWater{Next: 2})
		synctest.Wait()
		lines, err := r.sink.Failed(stream.ID{Seq: 2})
		if err != nil || len(lines) != 1 || lines.Error() != "line 4 of it: it is bad" || r.count(keyFailed) != 1 {
			r.Errorf("got %v, %v, and %d are stored; want only the second", lines, err, r.count(keyFailed))
		}
	})
}

func TestLetterWithoutPlaceCommitsNothing(t *testing.T) {
	inRig(t, func(r *rig) {
		r.sink.Prepare(nil, false)
		err := r.write(stream.Seen{}, "a", "bad")
		if why := context.Cause(r.ctx); err != context.Canceled || stream.ExitCode(why) != 65 || r.count(keyOutbox)+r.count(keySeen) > 0 {
			r.Errorf("Write returned %v, Run ended with %v, %d pages", err, why, r.count(keyOutbox))
		}
	})
}

func TestBackpressureAndHeldAcks(t *testing.T) {
	inRig(t, func(r *rig) {
		large := strings.Repeat("x", unreadBytesMax)
		var acked, written atomic.Bool
		r.put(large)
		r.sink.AfterOutput(func() { acked.Store(true) })
		go func() {
			r.put("b")
			written.Store(true)
		}()
		if synctest.Wait(); written.Load() {
			r.Error("a full outbox has taken more")
		}
		reader := r.open(nil)
		at := r.expect(reader, large, nil)
		r.expect(reader, "b", nil)
		if synctest.Wait(); acked.Load() {
			r.Error("the input is acked before its output")
		}
		reader.(stream.AckedReader).Acked(at)
		if synctest.Wait(); !acked.Load() {
			r.Error("the input is not acked")
		}
	})
}

func FuzzOut(f *testing.F) {
	f.Add([]byte("\x01p\x01k\x02a\n\x01\x01h\x01v"))
	f.Add([]byte("\x00\x00\x00\xff\xff\xff\xff\x0f"))
	f.Fuzz(func(t *testing.T, value []byte) {
		d := decoder{rest: value}
		want := d.out()
		d = decoder{rest: appendOut(nil, want)}
		if got := d.out(); d.err != nil || len(d.rest) > 0 || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v; want %+v", got, d.err, want)
		}
	})
}

// A window has no output for such a record until the next end. So only Holds can tell the node to wait for that end.
func TestRecordAfterTheEndIsOpenInput(t *testing.T) {
	inRig(t, func(r *rig) {
		r.tap.End()
		r.expect(r.open(nil), "", io.EOF)
		r.put("bad")
		if open, cut := r.tap.Holds(); !open || cut {
			r.Errorf("after the end the tap holds open input: %v, output: %v; want only the first", open, cut)
		}
		r.open(nil)
		if open, _ := r.tap.Holds(); open {
			r.Error("the input is still open when a reader waits for the next end")
		}
	})
}
