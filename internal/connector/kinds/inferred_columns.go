package kinds

import (
	"cmp"

	"weir/internal/connector"
)

// ColumnDeclarationKey applies to a sink that infers its columns from the first rows. It returns the pipeline file key
// with which the user could declare them instead: "header" for CSV, or "columns" for Parquet. It returns "" if the sink
// infers no columns, or if s is nil.
func ColumnDeclarationKey(s *Sink) string {
	switch t := SinkTraits(s); {
	case !t.ReadsJSON:
		return ""
	case s.CSV && s.Header == "":
		return "header"
	case (s.Columns == nil || s.InputTypes) && connector.IsParquet(cmp.Or(t.File, t.Objects)):
		return "columns"
	}
	return ""
}
