package pqslice

// This file declares the footer as slices of tables need it. Unlike Footer, it has all that must survive when column
// chunks are copied into another file. It omits what copying makes wrong, such as the offsets of page indexes and of bloom
// filters. The struct tags give the field numbers of the Parquet specification.

import (
	"github.com/parquet-go/parquet-go/deprecated"
	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector/parquet/pqfile"
)

type tableFooter struct {
	Version      int32              `thrift:"1,writezero"`
	Schema       []tableElement     `thrift:"2,required"`
	NumRows      int64              `thrift:"3,required"`
	RowGroups    []tableGroup       `thrift:"4,required"`
	KeyValues    []pqfile.KeyValue  `thrift:"5,optional"`
	CreatedBy    string             `thrift:"6,optional"`
	ColumnOrders []pqfile.RawStruct `thrift:"7,optional"`
}

// tableElement is a format.SchemaElement that retains a logical type which parquet-go does not know.
type tableElement struct {
	Type          thrift.Null[format.Type]                `thrift:"1,optional"`
	TypeLength    thrift.Null[int32]                      `thrift:"2,optional"`
	Repetition    thrift.Null[format.FieldRepetitionType] `thrift:"3,optional"`
	Name          string                                  `thrift:"4,required"`
	NumChildren   thrift.Null[int32]                      `thrift:"5,optional"`
	ConvertedType thrift.Null[deprecated.ConvertedType]   `thrift:"6,optional"`
	Scale         thrift.Null[int32]                      `thrift:"7,optional"`
	Precision     thrift.Null[int32]                      `thrift:"8,optional"`
	FieldID       thrift.Null[int32]                      `thrift:"9,optional"`
	LogicalType   pqfile.RawStruct                        `thrift:"10,optional"`
}

type tableGroup struct {
	Columns       []tableChunk `thrift:"1,required"`
	TotalByteSize int64        `thrift:"2,writezero"`
	NumRows       int64        `thrift:"3,required"`
}

type tableChunk struct {
	FilePath       string             `thrift:"1,optional"`
	FileOffset     int64              `thrift:"2,writezero"` // obsolete, but readers require the field
	MetaData       tableChunkMetadata `thrift:"3,optional"`
	CryptoMetadata pqfile.RawStruct   `thrift:"8,optional"`
}

type tableChunkMetadata struct {
	Type                  format.Type             `thrift:"1,required"`
	Encodings             []format.Encoding       `thrift:"2,writezero"`
	Path                  []string                `thrift:"3,writezero"`
	Codec                 format.CompressionCodec `thrift:"4,required"`
	NumValues             int64                   `thrift:"5,required"`
	TotalUncompressedSize int64                   `thrift:"6,writezero"`
	TotalCompressedSize   int64                   `thrift:"7,required"`
	DataPageOffset        int64                   `thrift:"9,required"`
	DictionaryPageOffset  int64                   `thrift:"11,optional"`
	Statistics            chunkStatistics         `thrift:"12,optional"`
}

// chunkStatistics differs from format.Statistics in that an unknown number of nulls does not become 0.
type chunkStatistics struct {
	NullCount  thrift.Null[int64]  `thrift:"3,optional"`
	MaxValue   thrift.Null[string] `thrift:"5,optional"`
	MinValue   thrift.Null[string] `thrift:"6,optional"`
	IsMaxExact thrift.Null[bool]   `thrift:"7,optional"`
	IsMinExact thrift.Null[bool]   `thrift:"8,optional"`
}

// typeDefinedOrder is the encoded format.ColumnOrder by which a column's minimum and maximum follow from its type.
const typeDefinedOrder pqfile.RawStruct = "\x1c\x00\x00"

// location returns the subset of the metadata that a ColumnReader needs.
func (m *tableChunkMetadata) location() pqfile.ChunkMetadata {
	return pqfile.ChunkMetadata{Type: m.Type, Codec: m.Codec, NumValues: m.NumValues,
		TotalCompressedSize: m.TotalCompressedSize, DataPageOffset: m.DataPageOffset, DictionaryPageOffset: m.DictionaryPageOffset}
}

// decoded returns the element in the form of parquet-go, which lacks a logical type that it does not know.
func (e tableElement) decoded() format.SchemaElement {
	d := format.SchemaElement{Type: e.Type, TypeLength: e.TypeLength, RepetitionType: e.Repetition, Name: e.Name,
		NumChildren: e.NumChildren, ConvertedType: e.ConvertedType, Scale: e.Scale, Precision: e.Precision}
	if e.LogicalType != "" {
		if _, err := pqfile.UnmarshalThrift([]byte(e.LogicalType), &d.LogicalType); err != nil {
			d.LogicalType = format.LogicalType{}
		}
	}
	return d
}

// encodeElement is the inverse of decoded.
func encodeElement(d format.SchemaElement) tableElement {
	e := tableElement{Type: d.Type, TypeLength: d.TypeLength, Repetition: d.RepetitionType, Name: d.Name,
		NumChildren: d.NumChildren, ConvertedType: d.ConvertedType, Scale: d.Scale, Precision: d.Precision}
	if d.LogicalType.Value != nil {
		encoded, _ := thrift.Marshal(new(thrift.CompactProtocol), &d.LogicalType) // Every known type can be encoded.
		e.LogicalType = pqfile.RawStruct(encoded)
	}
	return e
}
