package stream

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"

	"weir/stream/wire"
	"weir/topology"
)

// While the path takes nothing, a bounded number of batches is compressed. They arrive intact, and before a frame that was written later.
func TestCompressesAheadInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const batches, size = partsAhead + 3, 64 << 10
		b, text := NewBudget(0), newSamples(0, 0, true).data
		near, far := net.Pipe()
		defer far.Close()
		f := newOutflow(farConn{Conn: near}, wire.VersionLineage, false, &b.codecs)
		go func() { _ = f.run(t.Context()) }() // It ends with the test, like the next one.
		taken := make(chan error, batches)
		go func() {
			defer near.Close()
			frame := make([]byte, wire.HeaderBytes+size)
			for i := range batches {
				copy(frame[wire.HeaderBytes:], text[i*size:])
				_, err := f.writeBatch(t.Context(), frame, topology.CompressS2)
				taken <- err
			}
			_ = f.write(t.Context(), wire.AppendFlush(nil))
		}()
		synctest.Wait()
		if len(taken) != partsAhead+1 {
			t.Errorf("%d batches are compressed before the first is read, want %d", len(taken), partsAhead+1)
		}
		r := bufio.NewReader(far)
		for i := range batches {
			got, err := readParts(r, b, RecordBytesMax)
			if err := errors.Join(err, <-taken); err != nil || !bytes.Equal(got.buf[wire.HeaderBytes:], text[i*size:][:size]) {
				t.Fatalf("batch %d: other bytes came, or %v", i, err)
			}
		}
		if rest, _ := io.ReadAll(r); !bytes.Equal(rest, wire.AppendFlush(nil)) {
			t.Errorf("after the batches came %q", rest)
		}
	})
}

// refusesParts is a path on which the write of a PART fails, while reads go on.
type refusesParts struct{ farConn }

func (c refusesParts) Write(p []byte) (int, error) {
	if wire.Type(p[0]) == wire.TypePart {
		return 0, io.ErrShortWrite
	}
	return c.farConn.Write(p)
}

// The link's writer is idle again when the write of its last part fails. The link still ends with that error.
func TestFailedPartEndsLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, b := newRig(t), NewBudget(0)
		defer r.stop()
		tap := r.outlet("tap", b, "", "sink")
		r.source(tap, b, newSamples(1, 2*autoMin, true))
		near, far := net.Pipe()
		go func() { // It ends when Serve closes the pipe.
			_, _ = Accept(far)
			_, _ = far.Write(wire.HelloOK{Version: wire.VersionFar, Limit: 1}.Append(nil))
			_, _ = io.Copy(io.Discard, far)
		}()
		hello := Hello{Link: topology.Link{Edge: topology.Edge{From: "tap", To: "sink"}, To: "n1"}}
		if err := tap.Serve(t.Context(), refusesParts{farConn{Conn: near}}, hello, nil); !errors.Is(err, io.ErrShortWrite) {
			t.Errorf("the link ended with %v", err)
		}
	})
}
