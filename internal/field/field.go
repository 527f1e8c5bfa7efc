// Package field finds the fields of a record. Keys, columns, placeholders and
// expressions all use it, so that one name means one field everywhere.
package field

const bom = "\xef\xbb\xbf"

// Trim returns line without a leading byte order mark and a trailing CR,
// neither of which is data.
func Trim(line []byte) []byte {
	if len(line) >= len(bom) && string(line[:len(bom)]) == bom {
		line = line[len(bom):]
	}
	if n := len(line); n > 0 && line[n-1] == '\r' {
		line = line[:n-1]
	}
	return line
}
