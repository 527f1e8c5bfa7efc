package receive

import (
	"bufio"
	"context"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/internal/linkio"
	"weir/stream/internal/memory"
	"weir/stream/wire"
	"weir/topology"
)

// scriptedSender is a sender that sends only the frames that a test specifies.
type scriptedSender struct {
	t    *testing.T
	conn net.Conn
	ack  wire.Ack // the last ACK frame received
	next uint64   // link sequence number of the next record
}

func newScriptedSender(t *testing.T, r *testRig, in *Inlet, from topology.NodeID, generation uint64) *scriptedSender {
	ours, theirs := net.Pipe()
	r.group.Go(func() {
		if l, err := Accept(ours); err == nil {
			_ = in.Serve(r.ctx, l, from)
		}
	})
	s := &scriptedSender{t: t, conn: theirs}
	hello := wire.Hello{Min: wire.Version, Max: wire.Version, Pipeline: "p", From: "tap", To: "map", Boot: 1, Generation: generation}
	s.sendFrame(hello.Append(nil))
	r.group.Go(func() {
		for br := bufio.NewReader(theirs); ; {
			typ, body, err := linkio.ReadFrame(br, nil, 0)
			if err != nil {
				return
			}
			if typ == wire.TypeAck {
				_ = s.ack.Parse(body)
			}
		}
	})
	synctest.Wait()
	return s
}

// sendFrame writes a frame, and waits until all its effects have occurred.
func (s *scriptedSender) sendFrame(frame []byte) {
	if _, err := s.conn.Write(frame); err != nil {
		s.t.Error(err)
	}
	synctest.Wait()
}

// sendRecords sends a batch. Bodies in upper case are suspects.
func (s *scriptedSender) sendRecords(bodies string) {
	c := memory.NewBuffer(1000)
	for _, body := range strings.Fields(bodies) {
		c.AppendRecord(s.next, &wire.Record{Seq: s.next, Attempt: 1, Suspect: body == strings.ToUpper(body), Body: []byte(body)})
		s.next++
	}
	c.FinishFrame(false)
	s.sendFrame(c.Data)
}

func (s *scriptedSender) sendTakenAck(below uint64) {
	s.sendFrame(wire.TakenAck{Below: below}.Append(nil))
}

func (s *scriptedSender) close() { s.conn.Close(); synctest.Wait() }

// recordingHandler is a handler that records the bodies that it receives.
type recordingHandler struct {
	t    *testing.T
	mu   sync.Mutex
	seen []string
}

func (h *recordingHandler) Handle(_ context.Context, b *stream.Batch) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, rec := range b.Records {
		h.seen = append(h.seen, string(rec.Body))
	}
	return nil
}

func (h *recordingHandler) want(what, all string) {
	h.t.Helper()
	h.mu.Lock()
	defer h.mu.Unlock()
	if got := strings.Join(h.seen, " "); got != all {
		h.t.Errorf("%s: handled %q, want %q", what, got, all)
	}
}

// No handler gets a suspect before the sender has confirmed that it was taken. If the link closes first, the suspects
// go to another node, and the handler loops that were waiting become free.
func TestSuspectsWaitForTakenAck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		h := &recordingHandler{t: t}
		in := r.inlet(InletConfig{Role: "map", Capacity: 1, Handler: h})
		s := newScriptedSender(t, r, in, "n1", 1)
		s.sendRecords("A")
		h.want("nobody knows that it was taken", "")
		if s.ack.Taken != 1 {
			t.Errorf("the sender was told of %d, want one", s.ack.Taken)
		}
		s.sendTakenAck(1)
		h.want("cleared", "A")
		s.sendRecords("B C")
		s.sendTakenAck(2) // follows a batch that is only partly taken
		h.want("the first of two is cleared", "A B")
		s.close()
		s = newScriptedSender(t, r, in, "n1", 2)
		s.sendRecords("d")
		h.want("the link ended, and the handler is free", "A B d")
		s.sendRecords("E")
		s.sendTakenAck(1)
		h.want("only what came before it is cleared", "A B d")
		other := newScriptedSender(t, r, in, "n2", 1)
		other.sendRecords("f")
		h.want("the handler waits for the first link", "A B d")
		time.Sleep(takenAckTimeout)
		synctest.Wait()
		h.want("it waited long enough", "A B d f")
		r.stop()
	})
}

// Suspects block no other records, and a TAKEN-ACK on one link releases no suspects of another.
func TestSuspectsOfDifferentLinksAreIndependent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		h := &recordingHandler{t: t}
		in := r.inlet(InletConfig{Role: "map", Serial: true, Handler: h})
		one, two := newScriptedSender(t, r, in, "n1", 1), newScriptedSender(t, r, in, "n2", 1)
		one.sendRecords("a") // each link starts with credit for one record
		two.sendRecords("b")
		in.Pause(true)
		one.sendRecords("c D")
		two.sendRecords("E f")
		in.Pause(false)
		synctest.Wait()
		h.want("what comes before a suspect", "a b c")
		one.sendTakenAck(3)
		h.want("its own link is cleared", "a b c D")
		two.sendTakenAck(2)
		h.want("the other is", "a b c D E f")
		r.stop()
	})
}
