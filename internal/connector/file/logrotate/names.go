// Package logrotate knows how logs are rotated: which files beside a log were made of it, and which of them came after one that was read.
// Names say which files to look at, and in which order. Only their text says what was read. ../DESIGN.md has the rules.
package logrotate

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"weir/internal/connector/text"
)

// TrimCompressionExt is a file's name without what says how it is packed.
func TrimCompressionExt(name string) string {
	if text.CompressionByName(name) != "" {
		return strings.TrimSuffix(name, filepath.Ext(name))
	}
	return name
}

// rotatedName matches a name with a number or a date at its end, or before its extension.
var rotatedName = regexp.MustCompile(`^(.+?)[._-][0-9][0-9T:._-]*?(\.[A-Za-z]+)?$`)

// OriginalPath returns app.log for app.log.1, app.log-20260102.gz and app-2026-01-02.log; "": the path is no such name.
func OriginalPath(path string) string {
	dir, name := filepath.Split(TrimCompressionExt(path))
	if m := rotatedName.FindStringSubmatch(name); m != nil {
		return dir + m[1] + m[2]
	}
	return ""
}

// IsRotated reports whether a path is named as a rotation of a log.
func IsRotated(path string) bool {
	log := OriginalPath(path)
	_, err := os.Stat(log)
	return log != "" && (err == nil || strings.HasPrefix(path, log))
}

// PossibleOriginals returns path without each part of its name that begins with a dot, a dash or an underscore.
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
	// numbers are what a rotation puts into a name: 1, or 2026-12-18, or .3 with what is before it.
	numbers = regexp.MustCompile(`[-._]*[0-9][-._:T0-9]*`)
	digits  = regexp.MustCompile(`[0-9]+`)
	year    = regexp.MustCompile(`20[0-9]{2}|1[0-9]{9}`)
	// yearFirst matches a date that sorts as it is written, or seconds since 1970.
	yearFirst = regexp.MustCompile(`^[^0-9]*(20[0-9]{2}[-._]?[01]|1[0-9]{9})`)
)

// dateBytesMin is the least that a date adds to a name, as in -20260102. A counter adds less.
const dateBytesMin = 9

// naming is what the rotated names of one log have in common.
type naming struct {
	pattern string // It has a zero byte for the numbers, and is empty for any other name.
	dated   bool
}

// namingOf returns how a name is made of base, the part that was put in, and whether no other log is likely to be named so.
func namingOf(base, packed string) (_ naming, put string, usual bool) {
	name := TrimCompressionExt(packed)
	n := 0
	for n < min(len(base), len(name)) && base[n] == name[n] {
		n++
	}
	put, ends := strings.CutSuffix(name[n:], base[n:])
	if !ends || !digits.MatchString(put) {
		return naming{}, "", false
	}
	dated := len(put) >= dateBytesMin && year.MatchString(put)
	if !dated && (extendsNumber(base[:n], put) || extendsNumber(put, base[n:])) { // app.log.21 is no rotation of app.log.1.
		return naming{}, "", false
	}
	apart := strings.IndexByte("-._", put[0]) >= 0
	usual = dated || apart && (n == len(base) || name != packed) || strings.HasSuffix(base[:n], ".")
	return naming{base[:n] + numbers.ReplaceAllString(put, "\x00"), dated}, put, usual && numbers.FindString(put) == put
}

// extendsNumber reports whether a number runs on from one text into the next.
func extendsNumber(first, second string) bool {
	return first != "" && second != "" && first[len(first)-1]-'0' <= 9 && second[0]-'0' <= 9
}

// sortable returns a text with its numbers padded to one length.
func sortable(put string) string {
	return digits.ReplaceAllStringFunc(put, func(n string) string { return strings.Repeat("0", max(0, 20-len(n))) + n })
}
