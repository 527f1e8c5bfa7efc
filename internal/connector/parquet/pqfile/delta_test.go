package pqfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go/encoding/delta"
	"github.com/parquet-go/parquet-go/format"
)

// No input makes the decoders panic, and whatever parquet-go encodes is decoded unchanged.
func FuzzDeltas(f *testing.F) {
	f.Add([]byte(strings.Repeat("a ab abc  abd \xff\xfe ", 90)))
	f.Add([]byte("\x80\x01\x04\x02\x00\x00\x00\x00\x00\x00\x80\x01\x04\x02\x02\x00\x00\x00\x00\x00ab"))
	f.Fuzz(func(t *testing.T, data []byte) {
		c := ColumnReader{Typ: format.ByteArray, Defs: make([]uint8, len(data)+1)}
		_ = c.decodeDeltas(format.DeltaByteArray, data)
		want := ValueBuffer{Offsets: []uint32{0}}
		for word := range bytes.SplitSeq(data, []byte(" ")) {
			want.Data = append(want.Data, word...)
			want.Offsets = append(want.Offsets, uint32(len(want.Data)))
		}
		page, _ := new(delta.ByteArrayEncoding).EncodeByteArray(nil, want.Data, want.Offsets)
		err := c.decodeValues(format.DeltaByteArray, page, want.Count())
		if err != nil || !bytes.Equal(c.Values.Data, want.Data) || !slices.Equal(c.Values.Offsets, want.Offsets) {
			t.Errorf("got %v, %v; want %v", c.Values, err, want)
		}
		ints := make([]int64, len(data)/8)
		_, _ = binary.Decode(data, binary.LittleEndian, ints)
		page, _ = new(delta.BinaryPackedEncoding).EncodeInt64(nil, ints)
		if got, _, err := decodeDeltaInts(page, len(ints)); err != nil || !slices.Equal(got, ints) {
			t.Errorf("got %v, %v; want %v", got, err, ints)
		}
	})
}

// This page of 30 KB, in which each value is one byte longer than the previous one, would expand to 450 MB.
func TestPageThatExpandsBeyondLimitIsRejected(t *testing.T) {
	const n = 30_000
	lengths := make([]int32, n)
	for i := range lengths {
		lengths[i] = int32(i)
	}
	prefixes, _ := new(delta.BinaryPackedEncoding).EncodeInt32(nil, lengths)
	suffixes, _ := new(delta.BinaryPackedEncoding).EncodeInt32(nil, slices.Repeat([]int32{1}, n))
	c := ColumnReader{Typ: format.ByteArray, Defs: make([]uint8, n)}
	err := c.decodeValues(format.DeltaByteArray, slices.Concat(prefixes, suffixes, make([]byte, n)), n)
	if !strings.Contains(fmt.Sprint(err), "above 256 MiB") || len(c.Values.Data) > 0 {
		t.Errorf("%d bytes, %v", len(c.Values.Data), err)
	}
}
