package wire

import (
	"bytes"
	"testing"
)

func encodeBatch(rs ...Record) []byte {
	b := make([]byte, BatchPrefix)
	var c Coder
	for _, r := range rs {
		b = c.Append(b, &r)
	}
	FinishBatch(b, 5, len(rs), true)
	return b
}

// A suspect record and an ordinary record have the expected bytes, both in the format of release 0.1.0 and in the
// current one.
func TestSuspectFlagInLegacyAndCurrentFormat(t *testing.T) {
	const prefix = "\x01" + "\x00\x00\x00\x00\x00\x00\x00\x05" + "\x00\x00\x00\x02"
	legacy := []byte("\x04\x00\x00\x00\x14" + prefix + "\x48\x02\x01a" + "\x00\x01b")
	current := []byte("\x04\x00\x00\x00\x15" + prefix + "\x48\x01\x02\x01a" + "\x00\x01b")
	records := []Record{{Seq: 1, Attempt: 2, Suspect: true, Body: []byte("a")}, {Seq: 2, Attempt: 1, Body: []byte("b")}}
	if got := encodeBatch(records...); !bytes.Equal(got, current) {
		t.Errorf("a batch is %q, want %q", got, current)
	}
	if got, err := ForFirstRelease(current); err != nil || !bytes.Equal(got, legacy) {
		t.Errorf("for the first release it is %q, %v, want %q", got, err, legacy)
	}
	batch, err := ParseBatch(legacy[HeaderBytes:])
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

func TestLegacyFormatRejectsSlotsAndSequencePaths(t *testing.T) {
	for _, r := range []Record{{Keyed: true}, {Trail: []byte{1}}} {
		if _, err := ForFirstRelease(encodeBatch(r)); err == nil {
			t.Errorf("%+v is sent", r)
		}
	}
}
