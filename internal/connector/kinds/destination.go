package kinds

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"weir/internal/base/fieldpath"
	"weir/internal/connector/table"
)

// DescribeDestination names the table or stream to which a sink writes, for use in a message. s is the sink's
// configuration, in which only the field for its kind of connector is set.
func DescribeDestination(s *Sink) string {
	switch {
	case s.SQLite != nil:
		return "table " + s.SQLite.Table + " of " + s.SQLite.File
	case s.Postgres != nil:
		return "table " + s.Postgres.Table
	case s.Redis != nil:
		return "stream " + s.Redis.Stream
	}
	return "its destination"
}

// UpsertKeyFunc is for a database sink with the setting "upsert", which lists the key columns by which the sink finds
// the row to update. appendKey appends the values that a line has for those columns to dst, formatted as in user="ann".
// tableID combines the names of the table and of the key columns, so two sinks have the same tableID only if both match.
func UpsertKeyFunc(s *Sink) (tableID string, appendKey func(dst, line []byte, header map[string]string) []byte) {
	settings := cmp.Or(s.tableSettings(), new(table.Settings))
	columns, keyColumns := settings.KnownColumns(), settings.Upsert
	paths := make([]fieldpath.Path, len(keyColumns))
	for i, name := range keyColumns {
		paths[i] = fieldpath.Parse(strings.TrimPrefix(columns[name], "json:"))
	}
	return fmt.Sprint(settings.Table, keyColumns), func(dst, line []byte, header map[string]string) []byte {
		for i, name := range keyColumns {
			if i > 0 {
				dst = append(dst, ' ')
			}
			dst = append(append(dst, name...), '=')
			switch valueKind, rest, _ := strings.Cut(columns[name], ":"); valueKind {
			case "json":
				dst = fieldpath.AppendCanonicalKey(dst, paths[i].Find(line))
			case "header":
				dst = strconv.AppendQuote(dst, header[rest])
			default: // "body": the column holds the entire line
				dst = strconv.AppendQuote(dst, string(line))
			}
		}
		return dst
	}
}
