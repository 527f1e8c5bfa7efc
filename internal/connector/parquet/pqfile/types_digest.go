package pqfile

import (
	"io"

	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/zeebo/xxh3"
)

// TypesDigest returns a hash of the names and types of a file's columns, or 0 if they cannot be read.
func TypesDigest(file *io.SectionReader) uint64 {
	meta, _, err := ReadFooter[Footer](file, file.Size())
	if err != nil || len(meta.Schema) == 0 {
		return 0
	}
	digest := xxh3.New()
	for i := range meta.Schema[1:] { // The first element only names the schema.
		encoded, _ := thrift.Marshal(new(thrift.CompactProtocol), &meta.Schema[i+1]) // The element was just decoded.
		_, _ = digest.Write(encoded)
	}
	return digest.Sum64()
}
