package kinds

import (
	"cmp"

	"weir/internal/connector"
)

// Guesses returns the key by which a sink that guesses its columns would be told them; "": it guesses none. s may be nil.
func Guesses(s *Sink) string {
	switch t := OfSink(s); {
	case !t.ReadsJSON:
		return ""
	case s.CSV && s.Header == "":
		return "header"
	case s.Columns == nil && connector.IsParquet(cmp.Or(t.File, t.Objects)):
		return "columns"
	}
	return ""
}
