package letters

import (
	"testing"

	"weir/stream"
)

func FuzzRecordID(f *testing.F) {
	f.Add(uint64(1), uint64(1<<63), uint64(10), "")
	f.Add(uint64(0xb), uint64(0), uint64(0), "-0badf00d") // A name for some lines of a block must not parse as the block.
	f.Fuzz(func(t *testing.T, source, gen, seq uint64, more string) {
		want := stream.ID{Source: source, Gen: gen, Seq: seq, Path: ^source, Sum: ^gen}
		got, ok := parseRecordName(formatRecordName(want) + more)
		if ok != (more == "") || ok && got != want {
			t.Errorf("%+v and %q: %+v, %v", want, more, got, ok)
		}
	})
}
