package kinds

import (
	"cmp"

	"weir/internal/connector"
)

// ColumnDeclarationKey returns the key by which a sink that guesses its columns would be told them; "": it guesses none. s may be nil.
func ColumnDeclarationKey(s *Sink) string {
	switch t := SinkTraits(s); {
	case !t.ReadsJSON:
		return ""
	case s.CSV && s.Header == "":
		return "header"
	case s.Columns == nil && connector.IsParquet(cmp.Or(t.File, t.Objects)):
		return "columns"
	}
	return ""
}
