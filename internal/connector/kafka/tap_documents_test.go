package kafka

import (
	"math"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestDocumentIsNotPartOfBlock(t *testing.T) {
	const page, indented = "<a>\n</a>", "{\n}"
	tap := &Tap{clientFactory: new(clientFactory), emitMu: make(contextMutex, 1)}
	tap.cfg.Blocks, tap.cfg.RecordMax = true, 1<<20
	for framing, want := range map[uint8][]string{
		tap.configuredFraming(): {"1\n2", page, indented, "3"},
		17:                      {"1\n2\n" + page + "\n" + indented + "\n3"}, // A generation of release 0.7.0 keeps its blocks.
	} {
		r := &partitionReader{tap: tap, endOffset: math.MaxInt64, pos: partitionPosition{framing: framing}}
		for i, value := range []string{"1", "2", page, indented, "3"} {
			r.records = append(r.records, &kgo.Record{Offset: int64(i), Value: []byte(value)})
		}
		r.records[2].Headers = []kgo.RecordHeader{{Key: "content-type", Value: []byte("text/xml")}}
		var got []string
		for len(r.records) > 0 {
			out, _, err := r.nextBlock(t.Context())
			body := string(out.Body)
			if err != nil || out.IsDocument() != (body == page || body == indented) {
				t.Fatalf("framing %d: %q has the headers %v, and the error %v", framing, body, out.Header, err)
			}
			got = append(got, body)
		}
		if !slices.Equal(got, want) || !tap.canResumeFraming(framing) {
			t.Errorf("framing %d: got %q, want %q in a generation that can resume", framing, got, want)
		}
	}
}
