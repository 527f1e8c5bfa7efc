package parquet

// This file is pure: the three encodings by differences. Unlike the decoders of parquet-go, these allocate nothing by a claim alone.

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/parquet-go/parquet-go/format"
)

func (c *column) decodeDeltas(e format.Encoding, data []byte) error {
	ints, data, err := cutDeltas(data, len(c.defs))
	switch v := &c.values; {
	case err != nil:
		return err
	case e == format.DeltaBinaryPacked && (c.typ == format.Int32 || c.typ == format.Int64):
		for i, n := range ints {
			v.data = binary.LittleEndian.AppendUint64(v.data, uint64(n))[:(i+1)*v.width]
		}
		return nil
	case e == format.DeltaLengthByteArray && c.typ == format.ByteArray:
		return v.splice(make([]int64, len(ints)), ints, data)
	case e == format.DeltaByteArray:
		suffixes, data, err := cutDeltas(data, len(ints))
		if err != nil {
			return err
		}
		return v.splice(ints, suffixes, data)
	}
	return errPage
}

// splice adds values that each begin with so many bytes of the one before, and end with so many of data.
func (v *values) splice(prefixes, suffixes []int64, data []byte) error {
	total, last, left := 0, 0, len(data)
	for i := range suffixes {
		prefix, suffix := int(int32(prefixes[i])), int(int32(suffixes[i]))
		if prefix < 0 || prefix > last || suffix < 0 || suffix > left || v.width > 0 && prefix+suffix != v.width {
			return errPage
		}
		last = prefix + suffix
		left -= suffix
		total += last
		if total > pageBytesMax {
			return refusal(fmt.Sprintf("has a Parquet page with values above %d MiB: write it with smaller row groups", pageBytesMax>>20))
		}
	}
	v.offsets = append(v.offsets, 0)
	for i := range suffixes {
		before := v.data[v.offsets[max(0, i-1)]:]
		v.data = append(append(v.data, before[:int32(prefixes[i])]...), data[:int32(suffixes[i])]...)
		data = data[int32(suffixes[i]):]
		v.offsets = append(v.offsets, uint32(len(v.data)))
	}
	return nil
}

// cutDeltas cuts off at most limit numbers in the encoding DELTA_BINARY_PACKED. Of numbers of 32 bits, only the low bits count.
func cutDeltas(data []byte, limit int) (ints []int64, rest []byte, _ error) {
	valid := true
	unsigned := func() uint64 {
		n, size := binary.Uvarint(data)
		valid = valid && size > 0
		data = data[max(0, size):]
		return n
	}
	signed := func() int64 {
		n := unsigned()
		return int64(n>>1) ^ -int64(n&1)
	}
	perBlock := unsigned()
	miniblocks := unsigned()
	count := unsigned()
	last := signed()
	if !valid || count > uint64(limit) || perBlock > math.MaxInt32 || miniblocks == 0 || miniblocks > perBlock || perBlock%(8*miniblocks) != 0 {
		return nil, nil, errPage
	}
	perMiniblock := perBlock / miniblocks
	for ints = append(ints, last); len(ints) < int(count); {
		least := signed()
		if !valid || int(miniblocks) > len(data) {
			return nil, nil, errPage
		}
		widths := data[:miniblocks]
		data = data[miniblocks:]
		for i := 0; i < len(widths) && len(ints) < int(count); i++ {
			width, n := uint64(widths[i]), min(perMiniblock, count-uint64(len(ints)))
			if width > 64 || n*width > 8*uint64(len(data)) {
				return nil, nil, errPage
			}
			for k := range n {
				last += least + int64(bitsAt(data, k*width, width))
				ints = append(ints, last)
			}
			data = data[min(perMiniblock*width/8, uint64(len(data))):] // Some writers do not pad the last one.
		}
	}
	return ints[:count], data, nil
}

// bitsAt returns the number of width bits that begins at a bit of data.
func bitsAt(data []byte, bit, width uint64) uint64 {
	var b [9]byte
	copy(b[:], data[bit/8:])
	return (binary.LittleEndian.Uint64(b[:])>>(bit%8) | uint64(b[8])<<(64-bit%8)) & (1<<width - 1)
}
