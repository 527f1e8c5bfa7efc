package receive

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/send"
	"weir/topology"
)

// lossyConn is a connection that can delay each read, like a slow network, or discard what is written to it.
type lossyConn struct {
	net.Conn
	pause time.Duration
	lost  atomic.Bool
}

func (s *lossyConn) Read(p []byte) (int, error) {
	time.Sleep(s.pause)
	return s.Conn.Read(p[:min(len(p), 100)])
}

func (s *lossyConn) Write(p []byte) (int, error) {
	if s.lost.Load() {
		return len(p), nil
	}
	return s.Conn.Write(p)
}

// A link that is slow, or whose handler is slow, stays open. A link that carries nothing is closed, and its peer is not
// presumed dead.
func TestSilentLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "work")
		slow := stream.Each(func(context.Context, stream.Record, stream.Emitter) error { time.Sleep(time.Minute); return nil })
		in := r.inlet(InletConfig{Role: "work", Handler: slow, Capacity: 1, Deadline: time.Hour})
		here, there := net.Pipe()
		path, narrow := &lossyConn{Conn: here}, &lossyConn{Conn: there, pause: 200 * time.Millisecond}
		ended := make(chan error, 1)
		link := topology.Link{Pipeline: "p", Edge: topology.Edge{From: "tap", To: "work"}, From: "n0", To: "n1"}
		r.group.Go(func() { ended <- tap.Serve(r.ctx, path, datapath.Hello{Link: link, Boot: 1, Generation: 1}, nil) })
		r.group.Go(func() {
			if inc, err := Accept(narrow); err == nil {
				_ = in.Serve(r.ctx, inc, "n0")
			}
		})
		_, done := r.source(tap, b, &longRecordReader{bytes: 20 << 10})
		time.Sleep(50 * time.Second) // the first record is in transit for 40 s, and the second is taken 60 s later
		if st := tap.Stats()[0]; st.Links != 1 || st.CreditUsed == 0 {
			t.Fatalf("before the records are through: %+v", st)
		}
		time.Sleep(5 * time.Minute)
		path.lost.Store(true)
		select {
		case err := <-ended:
			t.Fatalf("while it carries: %v", err)
		default:
		}
		began := time.Now()
		err := <-ended
		if took := time.Since(began); !errors.Is(err, send.ErrSilent) || took > 5*time.Minute {
			t.Errorf("after %s: %v", took, err)
		}
		if st := tap.Stats()[0]; st.Suspects != 0 || len(st.Carrying) != 0 {
			t.Errorf("%+v", st)
		}
		r.stop()
		<-done
	})
}

// longRecordReader is a numberedReader whose records have the given size.
type longRecordReader struct {
	bytes int
	numberedReader
}

func (r *longRecordReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if ctx.Err() != nil {
		return stream.Out{}, nil, io.EOF
	}
	r.at++
	return stream.Out{Body: make([]byte, r.bytes)}, stream.Position("x"), nil
}
