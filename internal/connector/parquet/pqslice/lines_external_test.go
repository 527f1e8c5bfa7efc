package pqslice_test

import (
	"weir/internal/connector/parquet"
	"weir/internal/connector/parquet/pqslice"
)

func init() {
	pqslice.NewEncoding, pqslice.NewInputEncoding = parquet.NewEncoding, parquet.NewInputEncoding
	pqslice.NewSliceEncoding = parquet.NewSliceEncoding
	pqslice.NewReader = func(in pqslice.Input) pqslice.Reader {
		return parquet.NewReader(parquet.Input{File: in.File, Name: in.Name, Size: in.Size, Columns: in.Columns, Hive: in.Hive, SliceRows: in.SliceRows})
	}
}
