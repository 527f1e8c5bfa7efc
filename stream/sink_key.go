package stream

import (
	"weir/internal/base/fieldpath"
	"weir/topology"
)

// KeyFinder returns a function that extracts the key k from one line of a record, and appends it to dst. It is meant
// for sinks whose store has keys of its own. A JSON number keeps its spelling, whereas routing by key would normalize
// it. If the line lacks the key, nothing is appended.
func KeyFinder(k topology.Key) func(dst []byte, r *Record, line []byte) []byte {
	path := fieldpath.Parse(k.Name)
	return func(dst []byte, r *Record, line []byte) []byte {
		switch k.Kind {
		case topology.KeyField:
			return append(dst, fieldpath.NthField(fieldpath.TrimLine(line), k.Field, k.Sep)...)
		case topology.KeyJSON:
			return fieldpath.AppendUnquoted(dst, path.Find(line))
		case topology.KeyHeader:
			return append(dst, r.Header[k.Name]...)
		}
		return append(dst, fieldpath.TrimLine(line)...)
	}
}
