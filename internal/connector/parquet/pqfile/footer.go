package pqfile

import "github.com/parquet-go/parquet-go/format"

// Footer is the subset of a Parquet footer (format.FileMetaData in parquet-go) that reading requires. The other
// fields are skipped, because parquet-go rejects some valid content in them, such as a metadata key without a value.
// The footer is encoded with Thrift, and the struct tags give the field numbers of the Parquet specification.
type Footer struct {
	Schema    []format.SchemaElement `thrift:"2,required"`
	NumRows   int64                  `thrift:"3,required"`
	RowGroups []RowGroup             `thrift:"4,required"`
	KeyValues []KeyValue             `thrift:"5,optional"`
}

// RowGroup describes a group of consecutive rows, which are stored column by column.
type RowGroup struct {
	Columns  []ColumnChunk `thrift:"1,required"`
	NumRows  int64         `thrift:"3,required"`
	Index    int           // among all row groups of the file; not stored
	FirstRow int64         // the rows of the file before this group; not stored
}

// ColumnChunk describes the values of one column in one row group.
type ColumnChunk struct {
	FilePath       string                      `thrift:"1,optional"` // set if the values are in another file
	MetaData       ChunkMetadata               `thrift:"3,optional"`
	CryptoMetadata format.ColumnCryptoMetaData `thrift:"8,optional"` // set if the column is encrypted
}

// ChunkMetadata says where the pages of a column chunk are, and how they are compressed.
type ChunkMetadata struct {
	Type                 format.Type             `thrift:"1,required"`
	Codec                format.CompressionCodec `thrift:"4,required"`
	NumValues            int64                   `thrift:"5,required"`
	TotalCompressedSize  int64                   `thrift:"7,required"`
	DataPageOffset       int64                   `thrift:"9,required"`
	DictionaryPageOffset int64                   `thrift:"11,optional"`
}

// KeyValue is one key of the metadata in a footer.
type KeyValue struct {
	Key   string `thrift:"1,required"`
	Value string `thrift:"2,writezero"`
}

// KeyValuesOf converts the metadata of a format.FileMetaData.
func KeyValuesOf(metadata []format.KeyValue) (keys []KeyValue) {
	for _, pair := range metadata {
		keys = append(keys, KeyValue{Key: pair.Key, Value: pair.Value})
	}
	return keys
}
