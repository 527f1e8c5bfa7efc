package tunnel

import (
	"bytes"
	"io"
	"testing"
	"testing/iotest"
	"time"
)

// FuzzFrames checks that a tunnel finds the same frames however its input is split, and that each encodes to its bytes.
func FuzzFrames(f *testing.F) {
	var valid []byte
	for _, fr := range []frame{{kindData, "a", "b", []byte("x")}, {kindAck, "", "", numberPayload(9)}, {kindPing, "a", "b", numberPayload(1)}} {
		valid = fr.appendTo(valid)
		f.Add(valid)
	}
	f.Add([]byte{byte(kindAck), 0, 0, 0, 1, 0})
	f.Add([]byte{byte(kindData), 255, 255, 255, 255})
	f.Fuzz(func(t *testing.T, input []byte) {
		var first frame
		if first.parse(input) == nil && !bytes.HasPrefix(input, first.appendTo(nil)) {
			t.Errorf("%x was parsed as %+v", input, first)
		}
		read := func(r io.Reader) (frames []byte) {
			_ = newTunnel("a").readLoop(r, func(_ *tunnel, fr *frame) { frames = fr.appendTo(frames) })
			return frames
		}
		if complete, split := read(bytes.NewReader(input)), read(iotest.OneByteReader(bytes.NewReader(input))); !bytes.Equal(complete, split) {
			t.Errorf("one read gives %x, and many give %x", complete, split)
		}
	})
}

func TestFullQueueDropsDataButNotControl(t *testing.T) {
	stalled := newTunnel("b")
	for range 10_000 {
		stalled.send(&frame{kindData, "a", "b", make([]byte, maxPacketBytes)})
	}
	if stalled.data.bytes > maxQueuedDataBytes {
		t.Errorf("%d bytes are queued, want at most %d", stalled.data.bytes, maxQueuedDataBytes)
	}
	if !stalled.send(&frame{kindControl, "a", "b", nil}) || frameKind(stalled.nextBatch().bytes[0]) != kindControl {
		t.Error("a control frame does not overtake the data")
	}
}

func TestWindowGrowsAtAnyRoundTrip(t *testing.T) {
	for _, rtt := range []time.Duration{time.Millisecond, 50 * time.Millisecond, time.Second} {
		var w sendWindow
		now := time.Unix(1, 0)
		for range 30 {
			w.recordSent(w.size(), now)
			now = now.Add(rtt)
			w.recordAck(w.sent, now)
		}
		if w.size() != maxWindowBytes {
			t.Errorf("after 30 round trips of %v, the window is %d, want %d", rtt, w.size(), maxWindowBytes)
		}
	}
}
