package pqfile

// This file decodes Parquet's three delta encodings: DELTA_BINARY_PACKED, DELTA_LENGTH_BYTE_ARRAY and DELTA_BYTE_ARRAY.
// Unlike the decoders of parquet-go, these never allocate memory merely because the input claims a size. The file does
// no I/O.

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/base/varint"
)

// decodeDeltas decodes the values of a page in one of the delta encodings into c.values.
func (c *ColumnReader) decodeDeltas(e format.Encoding, data []byte) error {
	// Each encoding starts with a sequence of integers: the values themselves, their lengths, or their prefix lengths.
	// c.defs has one element for each value of the page, including the nulls, which are not encoded. Its length is
	// therefore an upper bound for the number of integers.
	ints, data, err := decodeDeltaInts(data, len(c.Defs))
	switch v := &c.Values; {
	case err != nil:
		return err
	case e == format.DeltaBinaryPacked && (c.Typ == format.Int32 || c.Typ == format.Int64):
		for i, n := range ints {
			v.Data = binary.LittleEndian.AppendUint64(v.Data, uint64(n))[:(i+1)*v.Width] // v.width is the size of a value, 4 or 8 bytes, so an Int32 is cut to 4.
		}
		return nil
	case e == format.DeltaLengthByteArray && c.Typ == format.ByteArray:
		return v.appendPrefixCoded(make([]int64, len(ints)), ints, data) // No value shares a prefix.
	case e == format.DeltaByteArray:
		suffixLengths, data, err := decodeDeltaInts(data, len(ints))
		if err != nil {
			return err
		}
		return v.appendPrefixCoded(ints, suffixLengths, data)
	}
	return errCorruptPage
}

// appendPrefixCoded adds prefix-compressed values. Value i consists of the first prefixLengths[i] bytes of the previous
// value, followed by the next suffixLengths[i] bytes of data. All lengths are validated before anything is allocated.
func (v *ValueBuffer) appendPrefixCoded(prefixLengths, suffixLengths []int64, data []byte) error {
	total, prevLen, remaining := 0, 0, len(data)
	for i := range suffixLengths {
		prefix, suffix := int(int32(prefixLengths[i])), int(int32(suffixLengths[i]))
		// v.width is nonzero if all values of the column must have that length.
		if prefix < 0 || prefix > prevLen || suffix < 0 || suffix > remaining || v.Width > 0 && prefix+suffix != v.Width {
			return errCorruptPage
		}
		prevLen = prefix + suffix
		remaining -= suffix
		total += prevLen
		if total > maxPageBytes {
			return RejectionError(fmt.Sprintf("has a Parquet page with values above %d MiB: write it with smaller row groups", maxPageBytes>>20))
		}
	}
	v.Offsets = append(v.Offsets, 0)
	for i := range suffixLengths {
		previous := v.Data[v.Offsets[max(0, i-1)]:]
		v.Data = append(append(v.Data, previous[:int32(prefixLengths[i])]...), data[:int32(suffixLengths[i])]...)
		data = data[int32(suffixLengths[i]):]
		v.Offsets = append(v.Offsets, uint32(len(v.Data)))
	}
	return nil
}

// decodeDeltaInts decodes a DELTA_BINARY_PACKED sequence of at most limit integers from the start of data, and returns
// the remaining bytes too. For 32-bit integers, only the low 32 bits of each result are meaningful.
func decodeDeltaInts(data []byte, limit int) (ints []int64, rest []byte, _ error) {
	r := varint.Reader{Rest: data}
	readZigzag := func() int64 {
		n := r.Uvarint()
		return int64(n>>1) ^ -int64(n&1)
	}
	// The format groups the deltas into blocks, which are unrelated to weir's blocks of lines, and divides each block into
	// equal parts called miniblocks. The header gives the values per block, the miniblocks per block, the total count, and
	// the first value. Each block then has a minimum delta, a bit width for each miniblock, and the bit-packed amounts by
	// which the deltas exceed that minimum.
	perBlock := r.Uvarint()
	miniblocks := r.Uvarint()
	count := r.Uvarint()
	previous := readZigzag()
	if r.Short || count > uint64(limit) || perBlock > math.MaxInt32 || miniblocks == 0 || miniblocks > perBlock || perBlock%(8*miniblocks) != 0 {
		return nil, nil, errCorruptPage
	}
	perMiniblock := perBlock / miniblocks
	for ints = append(ints, previous); len(ints) < int(count); {
		minDelta := readZigzag()
		if r.Short || int(miniblocks) > len(r.Rest) {
			return nil, nil, errCorruptPage
		}
		widths := r.Rest[:miniblocks]
		r.Rest = r.Rest[miniblocks:]
		for i := 0; i < len(widths) && len(ints) < int(count); i++ {
			width, n := uint64(widths[i]), min(perMiniblock, count-uint64(len(ints)))
			if width > 64 || n*width > 8*uint64(len(r.Rest)) {
				return nil, nil, errCorruptPage
			}
			for k := range n {
				previous += minDelta + int64(bitsAt(r.Rest, k*width, width))
				ints = append(ints, previous)
			}
			r.Rest = r.Rest[min(perMiniblock*width/8, uint64(len(r.Rest))):] // Some writers do not pad the last miniblock.
		}
	}
	return ints[:count], r.Rest, nil
}

// bitsAt returns the little-endian number of width bits that starts at the given bit offset in data.
func bitsAt(data []byte, bit, width uint64) uint64 {
	var b [9]byte
	copy(b[:], data[bit/8:])
	return (binary.LittleEndian.Uint64(b[:])>>(bit%8) | uint64(b[8])<<(64-bit%8)) & (1<<width - 1)
}
