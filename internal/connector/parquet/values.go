package parquet

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/parquet-go/parquet-go/encoding/bytestreamsplit"
	"github.com/parquet-go/parquet-go/format"
)

// values are those of a page. Numbers are little-endian, and a boolean is a byte.
type values struct {
	data    []byte
	width   int      // bytes of each; 0: offsets has their bounds
	offsets []uint32 // one more than there are values
}

func (v *values) count() int {
	if v.width > 0 {
		return len(v.data) / v.width
	}
	return max(0, len(v.offsets)-1)
}

func (v *values) at(i int) []byte {
	if v.width > 0 {
		return v.data[i*v.width:][:v.width]
	}
	return v.data[v.offsets[i]:v.offsets[i+1]]
}

func unknownEncoding(e format.Encoding) error {
	return refusal(fmt.Sprintf("is Parquet with the encoding %v, which weir does not read: write it again with another", e))
}

// decode replaces the values of the column by at least n from data.
func (c *column) decode(e format.Encoding, data []byte, n int) (err error) {
	defer contain(&err)
	v := &c.values
	*v = values{data: v.data[:0], width: c.width, offsets: v.offsets[:0]}
	switch {
	case e == format.Plain && c.typ == format.Boolean:
		v.data = unpackBits(v.data, data, 1, n)
	case e == format.RLE && c.typ == format.Boolean:
		runs, _ := cutSized(data)
		v.data, err = decodeRuns(v.data, runs, 1, n)
	case e == format.Plain && v.width > 0:
		v.data = append(v.data, data...)
	case e == format.Plain:
		v.offsets = append(v.offsets, 0)
		for value, rest := cutSized(data); value != nil; value, rest = cutSized(rest) {
			v.data = append(v.data, value...)
			v.offsets = append(v.offsets, uint32(len(v.data)))
		}
	case e == format.ByteStreamSplit && v.width > 0:
		v.data, err = new(bytestreamsplit.Encoding).DecodeFixedLenByteArray(v.data, data, v.width)
	case e == format.DeltaBinaryPacked, e == format.DeltaLengthByteArray, e == format.DeltaByteArray:
		err = c.decodeDeltas(e, data)
	default:
		return unknownEncoding(e)
	}
	if err == nil && v.count() < n {
		return errPage
	}
	return err
}

// cutSized cuts off bytes that begin with their length. It returns nil if they are not all there.
func cutSized(data []byte) (sized, rest []byte) {
	if len(data) < 4 || binary.LittleEndian.Uint32(data) > uint32(len(data)-4) {
		return nil, nil
	}
	end := 4 + binary.LittleEndian.Uint32(data)
	return data[4:end], data[end:]
}

// decodeRuns replaces dst by n numbers of width bits in the encoding RLE. Unlike the decoder of parquet-go, it stops at n, whatever
// length a run claims.
func decodeRuns[T uint8 | uint32](dst []T, data []byte, width, n int) ([]T, error) {
	dst = slices.Grow(dst[:0], n)
	if width == 0 {
		clear(dst[:n])
		return dst[:n], nil
	}
	for len(dst) < n {
		header, size := binary.Uvarint(data)
		if size <= 0 || width > 32 {
			return nil, errPage
		}
		data = data[size:]
		count := int(min(header>>1, uint64(n-len(dst))))
		if header&1 == 1 { // It counts groups of eight packed numbers.
			dst = unpackBits(dst, data, width, min(8*count, n-len(dst)))
			data = data[min(int64(count)*int64(width), int64(len(data))):]
			continue
		}
		var value [4]byte
		size = (width + 7) / 8
		if copy(value[:size], data) < size {
			return nil, errPage
		}
		data = data[size:]
		for range count {
			dst = append(dst, T(binary.LittleEndian.Uint32(value[:])))
		}
	}
	return dst, nil
}

// unpackBits appends n numbers of width bits, or as many as data has.
func unpackBits[T uint8 | uint32](dst []T, data []byte, width, n int) []T {
	word, has := uint64(0), 0
	for i := 0; i < len(data) && n > 0; i++ {
		word |= uint64(data[i]) << has
		for has += 8; has >= width && n > 0; has -= width {
			dst = append(dst, T(word&(1<<width-1)))
			word >>= width
			n--
		}
	}
	return dst
}
