package pqfile

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"

	"github.com/parquet-go/parquet-go/format"
	"github.com/pierrec/lz4/v4"

	"weir/internal/connector/taptest"
)

func FuzzHadoopLZ4(f *testing.F) {
	f.Add([]byte("abcabcabcabcabcabcabcabcabcabc"))
	f.Fuzz(func(t *testing.T, page []byte) {
		c := chunkReader{codec: format.Lz4}
		_, _ = c.decompress(page, 64)
		block := make([]byte, lz4.CompressBlockBound(len(page)))
		block = block[:taptest.Must(lz4.CompressBlock(page, block, nil))]
		sizes := binary.BigEndian.AppendUint32(nil, uint32(len(page)))
		sizes = binary.BigEndian.AppendUint32(sizes, uint32(len(block)))
		got, err := c.decompress(slices.Concat(sizes, block, sizes, block), 2*len(page))
		if err != nil || !bytes.Equal(got, slices.Concat(page, page)) {
			t.Errorf("got %q, %v", got, err)
		}
	})
}
