package stream

import (
	"weir/internal/base/fieldpath"
	"weir/topology"
)

// KeyFinder returns a function that appends the key of a line of a record to dst, for a store that has keys of its own. Unlike the key
// of an edge, a JSON number stays as it is written. A line without the key appends nothing.
func KeyFinder(k topology.Key) func(dst []byte, r *Record, line []byte) []byte {
	path := fieldpath.Parse(k.Name)
	return func(dst []byte, r *Record, line []byte) []byte {
		switch k.Kind {
		case topology.KeyField:
			return append(dst, fieldOf(fieldpath.TrimLine(line), k.Field, k.Sep)...)
		case topology.KeyJSON:
			return fieldpath.AppendUnquoted(dst, path.Find(line))
		case topology.KeyHeader:
			return append(dst, r.Header[k.Name]...)
		}
		return append(dst, fieldpath.TrimLine(line)...)
	}
}
