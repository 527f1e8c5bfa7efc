package pqfile

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/parquet-go/parquet-go/encoding/bytestreamsplit"
	"github.com/parquet-go/parquet-go/format"
)

// ValueBuffer holds the decoded values of one page, which is the unit in which Parquet encodes and compresses a column.
// The values are concatenated. Numbers are little-endian, and a boolean takes one byte.
type ValueBuffer struct {
	Data    []byte
	Width   int      // bytes per value; 0 if the lengths vary and offsets has the boundaries
	Offsets []uint32 // has one more element than there are values
}

// Count returns the number of values.
func (v *ValueBuffer) Count() int {
	if v.Width > 0 {
		return len(v.Data) / v.Width
	}
	return max(0, len(v.Offsets)-1)
}

// ValueAt returns the value with the index i, without copying it.
func (v *ValueBuffer) ValueAt(i int) []byte {
	if v.Width > 0 {
		return v.Data[i*v.Width:][:v.Width]
	}
	return v.Data[v.Offsets[i]:v.Offsets[i+1]]
}

func unsupportedEncodingError(e format.Encoding) error {
	return RejectionError(fmt.Sprintf("is Parquet with the encoding %v, which weir does not read: write it again with another", e))
}

// decodeValues decodes data, which is in encoding e, into c.values. It fails if there are fewer than n values.
func (c *ColumnReader) decodeValues(e format.Encoding, data []byte, n int) (err error) {
	defer RecoverAsError(&err)
	v := &c.Values
	*v = ValueBuffer{Data: v.Data[:0], Width: c.Width, Offsets: v.Offsets[:0]}
	switch {
	case e == format.Plain && c.Typ == format.Boolean:
		v.Data = unpackBits(v.Data, data, 1, n)
	case e == format.RLE && c.Typ == format.Boolean:
		runs, _ := cutLengthPrefixed(data)
		v.Data, err = decodeRLE(v.Data, runs, 1, n)
	case e == format.Plain && v.Width > 0:
		v.Data = append(v.Data, data...)
	case e == format.Plain:
		v.Data, v.Offsets = slices.Grow(v.Data, len(data)), append(v.Offsets, 0)
		for value, rest := cutLengthPrefixed(data); value != nil; value, rest = cutLengthPrefixed(rest) {
			v.Data = append(v.Data, value...)
			v.Offsets = append(v.Offsets, uint32(len(v.Data)))
		}
	case e == format.ByteStreamSplit && v.Width > 0:
		v.Data, err = new(bytestreamsplit.Encoding).DecodeFixedLenByteArray(v.Data, data, v.Width)
	case e == format.DeltaBinaryPacked, e == format.DeltaLengthByteArray, e == format.DeltaByteArray:
		err = c.decodeDeltas(e, data)
	default:
		return unsupportedEncodingError(e)
	}
	if err == nil && v.Count() < n {
		return errCorruptPage
	}
	return err
}

// cutLengthPrefixed splits off a byte string that starts with its 4-byte length. It returns nil if data is too short.
func cutLengthPrefixed(data []byte) (content, rest []byte) {
	if len(data) < 4 || binary.LittleEndian.Uint32(data) > uint32(len(data)-4) {
		return nil, nil
	}
	end := 4 + binary.LittleEndian.Uint32(data)
	return data[4:end], data[end:]
}

// decodeRLE decodes n numbers of bitWidth bits each from Parquet's hybrid of run-length encoding and bit packing,
// reusing dst. Unlike the decoder of parquet-go, it stops after n numbers, whatever length a run claims.
//
// The data is a sequence of runs, each with a varint header. The header's lowest bit is 1 if the run consists of
// bit-packed numbers, and 0 if it repeats one number. The other bits are the run's count.
func decodeRLE[T uint8 | uint32](dst []T, data []byte, bitWidth, n int) ([]T, error) {
	dst = slices.Grow(dst[:0], n)
	if bitWidth == 0 { // The only number that fits in 0 bits is 0.
		clear(dst[:n])
		return dst[:n], nil
	}
	for len(dst) < n {
		header, size := binary.Uvarint(data)
		if size <= 0 || bitWidth > 32 {
			return nil, errCorruptPage
		}
		data = data[size:]
		count := int(min(header>>1, uint64(n-len(dst))))
		if header&1 == 1 { // A bit-packed run, whose count is in groups of eight numbers.
			dst = unpackBits(dst, data, bitWidth, min(8*count, n-len(dst)))
			data = data[min(int64(count)*int64(bitWidth), int64(len(data))):]
			continue
		}
		var value [4]byte
		size = (bitWidth + 7) / 8
		if copy(value[:size], data) < size {
			return nil, errCorruptPage
		}
		data = data[size:]
		for range count {
			dst = append(dst, T(binary.LittleEndian.Uint32(value[:])))
		}
	}
	return dst, nil
}

// unpackBits appends n bit-packed numbers of bitWidth bits each, or as many as data holds.
func unpackBits[T uint8 | uint32](dst []T, data []byte, bitWidth, n int) []T {
	pendingBits, numBits := uint64(0), 0
	for i := 0; i < len(data) && n > 0; i++ {
		pendingBits |= uint64(data[i]) << numBits
		for numBits += 8; numBits >= bitWidth && n > 0; numBits -= bitWidth {
			dst = append(dst, T(pendingBits&(1<<bitWidth-1)))
			pendingBits >>= bitWidth
			n--
		}
	}
	return dst
}
