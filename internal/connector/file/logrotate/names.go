// Package logrotate recognizes the results of log rotation. It finds the rotated files of a log, such as app.log.1 for
// app.log, and tells a tap which of them come after the file that it has read. It does not rotate anything.
//
// File names only decide which files to examine, and in which order. Whether a file has already been read is decided
// by its content. ../DESIGN.md has the rules.
package logrotate

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"weir/internal/base/fileformat"
)

// TrimCompressionExt returns name without a compression suffix such as .gz.
func TrimCompressionExt(name string) string {
	if fileformat.Compression(name) != "" {
		return strings.TrimSuffix(name, filepath.Ext(name))
	}
	return name
}

// rotatedNameRE matches a name that has a number or a date at its end, or before its extension.
var rotatedNameRE = regexp.MustCompile(`^(.+?)[._-][0-9][0-9T:._-]*?(\.[A-Za-z]+)?$`)

// OriginalPath returns the log from which path appears to have been rotated, or "". For example, it returns app.log for
// app.log.1, app.log-20260102.gz and app-2026-01-02.log.
func OriginalPath(path string) string {
	dir, name := filepath.Split(TrimCompressionExt(path))
	if m := rotatedNameRE.FindStringSubmatch(name); m != nil {
		return dir + m[1] + m[2]
	}
	return ""
}

// IsRotated reports whether path is named like a rotated file. A name with the number before the extension, such as
// app-1.log, counts only if the original log, app.log, exists.
func IsRotated(path string) bool {
	log := OriginalPath(path)
	_, err := os.Stat(log)
	return log != "" && (err == nil || strings.HasPrefix(path, log))
}

// PossibleOriginals returns all logs from which path could have been rotated, including unlikely ones that OriginalPath
// does not consider. It splits the file name before each dot, dash and underscore, and returns every path that results
// from removing one or more adjacent pieces.
func PossibleOriginals(path string) (paths []string) {
	var bounds []int
	for i := len(path) - len(filepath.Base(path)); i <= len(path); i++ {
		if i == len(path) || strings.IndexByte("-._", path[i]) >= 0 {
			bounds = append(bounds, i)
		}
	}
	for i, from := range bounds {
		for _, to := range bounds[i+1:] {
			paths = append(paths, path[:from]+path[to:])
		}
	}
	return paths
}

var (
	// rotationNumberRE matches the counter or date that rotation inserts into a name, along with adjacent separators.
	// Examples are "1", ".3" and "-2026-12-18".
	rotationNumberRE = regexp.MustCompile(`[-._]*[0-9][-._:T0-9]*`)
	digitsRE         = regexp.MustCompile(`[0-9]+`)
	// yearRE matches a year of this century, or a Unix time in seconds.
	yearRE = regexp.MustCompile(`20[0-9]{2}|1[0-9]{9}`)
	// yearFirstRE matches a date that sorts correctly as text, or a Unix time in seconds.
	yearFirstRE = regexp.MustCompile(`^[^0-9]*(20[0-9]{2}[-._]?[01]|1[0-9]{9})`)
)

// minDateBytes is the least that a date adds to a name, as in -20260102. A counter adds less.
const minDateBytes = 9

// namingScheme is what the names of one log's rotated files have in common. It is zero for any other name.
type namingScheme struct {
	// pattern is the name with a zero byte in place of each counter or date. It ends with the text that rotation has
	// inserted, so it is "app\x00" for app-1.log.
	pattern string
	dated   bool // the numbers are a date rather than a counter
}

// parseRotatedName checks whether fileName is logName with a number or date inserted. If so, it returns the naming scheme
// and the inserted text, and otherwise zero values. conventional reports that the name has a form typical of rotation
// tools, which an unrelated log is unlikely to have.
func parseRotatedName(logName, fileName string) (_ namingScheme, inserted string, conventional bool) {
	name := TrimCompressionExt(fileName)
	n := 0
	for n < min(len(logName), len(name)) && logName[n] == name[n] {
		n++
	}
	inserted, hasSuffix := strings.CutSuffix(name[n:], logName[n:])
	if !hasSuffix || !digitsRE.MatchString(inserted) {
		return namingScheme{}, "", false
	}
	dated := len(inserted) >= minDateBytes && yearRE.MatchString(inserted)
	// Reject digits that only make an existing number longer: app.log.21 was not rotated from app.log.1.
	if !dated && (digitsAdjoin(logName[:n], inserted) || digitsAdjoin(inserted, logName[n:])) {
		return namingScheme{}, "", false
	}
	hasSeparator := strings.IndexByte("-._", inserted[0]) >= 0
	// A name is conventional if nothing but a number or date was inserted, in one of these forms:
	//
	//   - a date, anywhere in the name;
	//   - a separator and a number at the end (app.log.1), or anywhere if the file is compressed (app-1.log.gz);
	//   - a number after a dot (app.1.log).
	conventional = dated || hasSeparator && (n == len(logName) || name != fileName) || strings.HasSuffix(logName[:n], ".")
	return namingScheme{logName[:n] + rotationNumberRE.ReplaceAllString(inserted, "\x00"), dated}, inserted,
		conventional && rotationNumberRE.FindString(inserted) == inserted
}

// digitsAdjoin reports whether first ends with a digit and second starts with one.
func digitsAdjoin(first, second string) bool {
	return first != "" && second != "" && first[len(first)-1]-'0' <= 9 && second[0]-'0' <= 9
}

// padNumbers pads all numbers in s to the same length, so that string order is numeric order.
func padNumbers(s string) string {
	return digitsRE.ReplaceAllStringFunc(s, func(n string) string { return strings.Repeat("0", max(0, 20-len(n))) + n })
}
