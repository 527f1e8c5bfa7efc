package pqfile

import (
	"slices"
	"testing"
)

func FuzzRuns(f *testing.F) {
	f.Add([]byte("aaaaaaaaaaaabcdefghhhhhhhhhhhhhhhhhhi"), uint8(19))
	f.Fuzz(func(t *testing.T, data []byte, bitWidth uint8) {
		bitWidth = bitWidth%32 + 1
		var want []uint32
		for _, b := range data {
			want = append(want, uint32(b)*0x9e3779b1>>(32-bitWidth))
		}
		if got, err := decodeRLE[uint32](nil, AppendRuns(nil, want, int(bitWidth)), int(bitWidth), len(want)); err != nil || !slices.Equal(got, want) {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
	})
}
