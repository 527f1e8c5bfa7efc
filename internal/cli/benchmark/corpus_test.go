package benchmark

import (
	"slices"
	"testing"

	"github.com/klauspost/compress/s2"
)

// Text compresses like real logs, and random bytes do not compress.
func TestCorpusCompressionRatios(t *testing.T) {
	for data, want := range map[string][2]float64{DataText: {2.5, 4}, DataRandom: {0.99, 1}} {
		all, compressed := generateCorpus(data, 128), 0
		for batch := range slices.Chunk(all, 128<<10) {
			//lint:ignore SA1019 s2 is deprecated, but links compress with it.
			compressed += len(s2.Encode(nil, batch))
		}
		if ratio := float64(len(all)) / float64(compressed); ratio < want[0] || ratio > want[1] {
			t.Errorf("%s has the ratio %.2f, want %v", data, ratio, want)
		}
	}
}
