package receive

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/linkio"
	"weir/stream/wire"
	"weir/topology"
)

// While the connection is blocked, only a bounded number of batches is compressed ahead. They arrive intact, and before
// any frame that was written later.
func TestCompressesAheadInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const batches, size = linkio.MaxQueuedParts + 3, 64 << 10
		b, text := datapath.NewBudget(0), newSampleData(0, 0, true).data
		near, far := net.Pipe()
		defer far.Close()
		f := linkio.NewFrameWriter(wanConn{Conn: near}, &b.Codecs)
		go func() { _ = f.Run(t.Context()) }() // exits when the test ends, like the next goroutine
		taken := make(chan error, batches)
		go func() {
			defer near.Close()
			frame := make([]byte, wire.HeaderBytes+size)
			for i := range batches {
				copy(frame[wire.HeaderBytes:], text[i*size:])
				_, err := f.WriteBatch(t.Context(), frame, topology.CompressS2)
				taken <- err
			}
			_ = f.Write(t.Context(), wire.AppendFlush(nil))
		}()
		synctest.Wait()
		if len(taken) != linkio.MaxQueuedParts+1 {
			t.Errorf("%d batches are compressed before the first is read, want %d", len(taken), linkio.MaxQueuedParts+1)
		}
		r := bufio.NewReader(far)
		for i := range batches {
			got, err := readCompressedBatch(r, b, stream.RecordBytesMax)
			if err := errors.Join(err, <-taken); err != nil || !bytes.Equal(got.Data[wire.HeaderBytes:], text[i*size:][:size]) {
				t.Fatalf("batch %d: other bytes came, or %v", i, err)
			}
		}
		if rest, _ := io.ReadAll(r); !bytes.Equal(rest, wire.AppendFlush(nil)) {
			t.Errorf("after the batches came %q", rest)
		}
	})
}

// partFailingConn is a connection on which writing a PART frame fails, while reads continue.
type partFailingConn struct{ wanConn }

func (c partFailingConn) Write(p []byte) (int, error) {
	if wire.Type(p[0]) == wire.TypePart {
		return 0, io.ErrShortWrite
	}
	return c.wanConn.Write(p)
}

// The link's writer is already idle again when the write of its last part fails. The link must still close with that
// error.
func TestFailedPartClosesLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, b := newTestRig(t), datapath.NewBudget(0)
		defer r.stop()
		tap := r.outlet("tap", b, "", "sink")
		r.source(tap, b, newSampleData(1, 2*linkio.MinAutoCompressBytes, true))
		near, far := net.Pipe()
		go func() { // exits when Serve closes the pipe
			_, _ = Accept(far)
			_, _ = far.Write(wire.HelloOK{Version: wire.Version, Limit: 1}.Append(nil))
			_, _ = io.Copy(io.Discard, far)
		}()
		hello := datapath.Hello{Link: topology.Link{Edge: topology.Edge{From: "tap", To: "sink"}, To: "n1"}}
		if err := tap.Serve(t.Context(), partFailingConn{wanConn{Conn: near}}, hello, nil); !errors.Is(err, io.ErrShortWrite) {
			t.Errorf("the link ended with %v", err)
		}
	})
}
