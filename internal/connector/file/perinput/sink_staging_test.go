package perinput

import (
	"bytes"
	"maps"
	"testing"

	"weir/internal/record/docbuffer"
	"weir/stream"
)

func FuzzSpool(f *testing.F) {
	f.Add("path", "in/a.jsonl", []byte("{}\n"))
	f.Add("", "", []byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f})
	f.Fuzz(func(t *testing.T, name, value string, body []byte) {
		decodeSpool(body) // Damage must not cause a panic.

		var want stream.Record
		want.Header, want.Body = map[string]string{name: value}, body
		spool := appendSpooled(appendSpooled(nil, &stream.Record{}), &want)
		got, isValid := decodeSpool(spool)
		if !isValid || len(got) != 2 || !maps.Equal(got[1].Header, want.Header) || !bytes.Equal(got[1].Body, body) {
			t.Fatalf("decoded %v (valid: %t), want an empty record and %v", got, isValid, want)
		}
		if _, isValid := decodeSpool(spool[:len(spool)-1]); isValid {
			t.Fatal("a spool without its last byte is valid, want invalid")
		}
	})
}

func TestSpoolKeepsBuffers(t *testing.T) {
	b := docbuffer.New(0, docbuffer.Descriptor{Kind: docbuffer.Bytes}, []byte("\xff\n"))
	r := stream.Record{Out: stream.Out{Body: b.AppendReference(nil), Buffers: docbuffer.NewSet(b)}}
	got, isValid := decodeSpool(appendSpooled(nil, &r))
	if !isValid || len(got) != 1 {
		t.Fatalf("got %d records, valid: %v", len(got), isValid)
	}
	if read := got[0].Buffers.Lookup(got[0].Body); read == nil || string(read.Data) != string(b.Data) || got[0].Header != nil {
		t.Errorf("got %+v with %+v, want %+v", got[0], read, b)
	}
}
