package wire

import (
	"bytes"
	"testing"
)

func batchOf(rs ...Record) []byte {
	b := make([]byte, BatchPrefix)
	var c Coder
	for _, r := range rs {
		b = c.Append(b, &r)
	}
	FinishBatch(b, 5, len(rs), true)
	return b
}

// The bytes of a suspect and an ordinary record, as each release writes and reads them.
func TestSuspectsOfBothReleases(t *testing.T) {
	const prefix = "\x01" + "\x00\x00\x00\x00\x00\x00\x00\x05" + "\x00\x00\x00\x02"
	first := []byte("\x04\x00\x00\x00\x14" + prefix + "\x48\x02\x01a" + "\x00\x01b")
	second := []byte("\x04\x00\x00\x00\x15" + prefix + "\x48\x01\x02\x01a" + "\x00\x01b")
	records := []Record{{Seq: 1, Attempt: 2, Suspect: true, Body: []byte("a")}, {Seq: 2, Attempt: 1, Body: []byte("b")}}
	if got := batchOf(records...); !bytes.Equal(got, second) {
		t.Errorf("a batch is %q, want %q", got, second)
	}
	if got, err := ForFirstRelease(second); err != nil || !bytes.Equal(got, first) {
		t.Errorf("for the first release it is %q, %v, want %q", got, err, first)
	}
	batch, err := ParseBatch(first[HeaderBytes:])
	if err != nil {
		t.Fatal(err)
	}
	batch.FromFirstRelease()
	for _, want := range records {
		var r Record
		if err := batch.Next(&r); err != nil || r.Suspect != want.Suspect || r.Attempt != want.Attempt || !bytes.Equal(r.Body, want.Body) {
			t.Errorf("from the first release comes %+v, %v, want %+v", r, err, want)
		}
	}
}

func TestFirstReleaseGetsNoSlotsAndTrails(t *testing.T) {
	for _, r := range []Record{{Keyed: true}, {Trail: []byte{1}}} {
		if _, err := ForFirstRelease(batchOf(r)); err == nil {
			t.Errorf("%+v is sent", r)
		}
	}
}
