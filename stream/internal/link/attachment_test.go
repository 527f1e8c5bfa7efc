package link

import (
	"errors"
	"testing"

	"weir/stream/wire"
)

// echo is an attachment that repeats the bodies of its frames, and holds back batches until it has done so.
type echo struct {
	frameType wire.Type
	due       []byte
	batches   int
}

func (e *echo) Handles(t wire.Type) bool { return t == e.frameType }
func (e *echo) MayHaveFrames() bool      { return e.due != nil }
func (e *echo) HoldsBatch() bool         { return e.due != nil }
func (e *echo) OnBatchSent()             { e.batches++ }

func (e *echo) HandleFrame(_ wire.Type, body []byte) error {
	e.due = append(e.due, body...)
	return nil
}

func (e *echo) AppendFrames(frames []byte) []byte {
	frames, e.due = append(frames, e.due...), nil
	return frames
}

func TestAttachments(t *testing.T) {
	first := &echo{frameType: 'a'}
	as := NewAttachments(first, &echo{frameType: 'b'})
	for _, c := range []struct {
		frameType wire.Type
		want      error
	}{{'b', nil}, {'a', nil}, {'c', wire.ErrBad}, {0xf0, nil}} {
		if err := as.HandleFrame(c.frameType, []byte{byte(c.frameType)}); !errors.Is(err, c.want) {
			t.Errorf("frame of type %d: got %v, want %v", c.frameType, err, c.want)
		}
		if isDue, admitted := as.MayHaveFrames(), as.AdmitBatch(); !isDue || admitted {
			t.Errorf("frames are due: %t, a batch is admitted: %t; want true and false", isDue, admitted)
		}
	}
	if got := string(as.AppendFrames(nil)); got != "ab" {
		t.Errorf("got the frames %q, want %q", got, "ab")
	}
	if admitted := as.AdmitBatch(); !admitted || first.batches != 1 {
		t.Errorf("a batch is admitted: %t, and a gate saw %d; want true and 1", admitted, first.batches)
	}
}
