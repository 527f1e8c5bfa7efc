package jq

// weir runs jq filters with its own implementation, which uses Go's regular expressions. In those, a POSIX class such as
// [:alpha:] matches only ASCII, whereas in the original jq command it matches all of Unicode. This file logs a warning
// when a filter searches text for which the difference matters.

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// A posixClass describes a class that matches more characters in jq than in Go.
type posixClass struct {
	name             string
	extraMatchesInJQ []*unicode.RangeTable // approximately the non-ASCII characters that it matches in jq
	replacement      string                // the Unicode equivalent, which the warning tells the user to write instead of [:name:]
}

var posixClasses = []posixClass{
	{"alnum", []*unicode.RangeTable{unicode.L, unicode.M, unicode.Nl, unicode.Nd}, `\pL\pM\p{Nd}`},
	{"alpha", []*unicode.RangeTable{unicode.L, unicode.M, unicode.Nl}, `\pL\pM`},
	{"blank", []*unicode.RangeTable{unicode.Zs}, `\p{Zs}\t`},
	{"cntrl", []*unicode.RangeTable{unicode.Cc}, `\p{Cc}`},
	{"digit", []*unicode.RangeTable{unicode.Nd}, `\p{Nd}`},
	{"graph", []*unicode.RangeTable{unicode.L, unicode.M, unicode.N, unicode.P, unicode.S, unicode.Cf, unicode.Co}, `\pL\pM\pN\pP\pS`},
	{"lower", []*unicode.RangeTable{unicode.Ll, unicode.Other_Lowercase}, `\p{Ll}`},
	{"print", []*unicode.RangeTable{unicode.L, unicode.M, unicode.N, unicode.P, unicode.S, unicode.Cf, unicode.Co, unicode.Z}, `\P{Cc}`},
	{"punct", []*unicode.RangeTable{unicode.P}, `\pP`},
	{"space", []*unicode.RangeTable{unicode.White_Space}, `\s\pZ`},
	{"upper", []*unicode.RangeTable{unicode.Lu, unicode.Other_Uppercase}, `\p{Lu}`},
	{"word", []*unicode.RangeTable{unicode.L, unicode.M, unicode.Nl, unicode.Nd, unicode.Pc}, `\pL\pM\p{Nd}_`},
}

// findPOSIXClasses returns the entries of posixClasses that pattern uses.
func findPOSIXClasses(pattern string) (classes []posixClass) {
	_, inner, _ := strings.Cut(pattern, "[") // A POSIX class is valid only inside a bracket expression.
	if !strings.Contains(inner, "[:") {
		return nil
	}
	for _, c := range posixClasses {
		if strings.Contains(inner, "[:"+c.name+":]") || strings.Contains(inner, "[:^"+c.name+":]") {
			classes = append(classes, c)
		}
	}
	return classes
}

// warnAboutPOSIXClasses warns if the searched text has a character that one of the classes would match only in jq. A
// Machine runs a list of compiled filters, m.program, on one goroutine. All Machines that share the list warn at most
// once between them.
func (m *Machine) warnAboutPOSIXClasses(classes []posixClass, text []byte) {
	w := &m.program.warnings
	if w.log == nil || w.warnedAboutPOSIXClass.Load() {
		return
	}
	for _, r := range string(text) {
		if r < utf8.RuneSelf {
			continue
		}
		for _, c := range classes {
			if unicode.In(r, c.extraMatchesInJQ...) && !w.warnedAboutPOSIXClass.Swap(true) {
				w.log.Warn("a POSIX class matches only ASCII, unlike in jq", "class", "[:"+c.name+":]", "misses", string(r),
					"remedy", "write "+c.replacement+" in its place, with each backslash doubled")
				return
			}
		}
	}
}
