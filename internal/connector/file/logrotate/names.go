// Package logrotate recognizes the results of log rotation: which files beside a log were made from it, and which of
// them are newer than a file that was read. It does not rotate anything.
//
// File names only decide which files to examine, and in which order. Whether a file has already been read is decided
// by its content. ../DESIGN.md has the rules.
package logrotate

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"weir/internal/connector/text"
)

// TrimCompressionExt returns name without a compression suffix such as .gz.
func TrimCompressionExt(name string) string {
	if text.CompressionByName(name) != "" {
		return strings.TrimSuffix(name, filepath.Ext(name))
	}
	return name
}

// rotatedNameRE matches a name that has a number or a date at its end, or before its extension.
var rotatedNameRE = regexp.MustCompile(`^(.+?)[._-][0-9][0-9T:._-]*?(\.[A-Za-z]+)?$`)

// OriginalPath returns the log of which path appears to be a rotation, or "". For example, it returns app.log for
// app.log.1, app.log-20260102.gz and app-2026-01-02.log.
func OriginalPath(path string) string {
	dir, name := filepath.Split(TrimCompressionExt(path))
	if m := rotatedNameRE.FindStringSubmatch(name); m != nil {
		return dir + m[1] + m[2]
	}
	return ""
}

// IsRotated reports whether path is named like a rotation of a log. A name with the number before the extension, such
// as app-1.log, counts only if the original log, app.log, exists.
func IsRotated(path string) bool {
	log := OriginalPath(path)
	_, err := os.Stat(log)
	return log != "" && (err == nil || strings.HasPrefix(path, log))
}

// PossibleOriginals returns every path that results from removing one part of the file name, where a part starts with a
// dot, a dash or an underscore. It guesses more widely than OriginalPath.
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
	// rotationNumberRE matches what a rotation inserts into a name, with any separator before it: 1, .3 or 2026-12-18.
	rotationNumberRE = regexp.MustCompile(`[-._]*[0-9][-._:T0-9]*`)
	digitsRE         = regexp.MustCompile(`[0-9]+`)
	// yearRE matches a year of this century, or a Unix time in seconds.
	yearRE = regexp.MustCompile(`20[0-9]{2}|1[0-9]{9}`)
	// yearFirstRE matches a date that sorts correctly as text, or a Unix time in seconds.
	yearFirstRE = regexp.MustCompile(`^[^0-9]*(20[0-9]{2}[-._]?[01]|1[0-9]{9})`)
)

// minDateBytes is the least that a date adds to a name, as in -20260102. A counter adds less.
const minDateBytes = 9

// namingScheme is what the rotated names of one log have in common. It is zero for a name that is not a rotation.
type namingScheme struct {
	pattern string // the name up to the end of the inserted text, with a zero byte for each number
	dated   bool   // the numbers are a date rather than a counter
}

// parseRotatedName checks whether fileName is base, the name of a log, with a number or date inserted. If so, it
// returns the naming scheme and the inserted text, and otherwise zero values. conventional reports that the name has a
// form typical of rotation tools, which an unrelated log is unlikely to have.
func parseRotatedName(base, fileName string) (_ namingScheme, inserted string, conventional bool) {
	name := TrimCompressionExt(fileName)
	n := 0
	for n < min(len(base), len(name)) && base[n] == name[n] {
		n++
	}
	inserted, hasSuffix := strings.CutSuffix(name[n:], base[n:])
	if !hasSuffix || !digitsRE.MatchString(inserted) {
		return namingScheme{}, "", false
	}
	dated := len(inserted) >= minDateBytes && yearRE.MatchString(inserted)
	if !dated && (extendsNumber(base[:n], inserted) || extendsNumber(inserted, base[n:])) { // app.log.21 is not a rotation of app.log.1.
		return namingScheme{}, "", false
	}
	hasSeparator := strings.IndexByte("-._", inserted[0]) >= 0
	// A name is conventional if it has a date, if a separator and the number come last or the file is compressed
	// (app.log.1, app-1.log.gz), or if the number follows a dot (app.1.log).
	conventional = dated || hasSeparator && (n == len(base) || name != fileName) || strings.HasSuffix(base[:n], ".")
	return namingScheme{base[:n] + rotationNumberRE.ReplaceAllString(inserted, "\x00"), dated}, inserted,
		conventional && rotationNumberRE.FindString(inserted) == inserted
}

// extendsNumber reports whether first ends with a digit and second starts with one.
func extendsNumber(first, second string) bool {
	return first != "" && second != "" && first[len(first)-1]-'0' <= 9 && second[0]-'0' <= 9
}

// padNumbers pads all numbers in s to the same length, so that string order is numeric order.
func padNumbers(s string) string {
	return digitsRE.ReplaceAllStringFunc(s, func(n string) string { return strings.Repeat("0", max(0, 20-len(n))) + n })
}
