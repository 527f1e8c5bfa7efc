package jq

// A POSIX class such as [:alpha:] has only ASCII in Go, and all of Unicode in jq. This file warns where a search meets the difference.

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// A posixClass is a class that means more in jq.
type posixClass struct {
	name   string
	inJQ   []*unicode.RangeTable // about what it has there beyond ASCII
	remedy string                // stands for it between brackets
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

// posixClassesOf returns those that a pattern has.
func posixClassesOf(pattern string) (classes []posixClass) {
	_, inner, _ := strings.Cut(pattern, "[") // A class counts only between further brackets.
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

// warnOfClasses warns once if a text that is searched has a character which one of the classes has only in jq.
func (m *Machine) warnOfClasses(classes []posixClass, text []byte) {
	w := &m.program.warner
	if w.log == nil || w.warnedOfClass.Load() {
		return
	}
	for _, r := range string(text) {
		if r < utf8.RuneSelf {
			continue
		}
		for _, c := range classes {
			if unicode.In(r, c.inJQ...) && !w.warnedOfClass.Swap(true) {
				w.log.Warn("a POSIX class matches only ASCII, unlike in jq", "class", "[:"+c.name+":]", "misses", string(r),
					"remedy", "write "+c.remedy+" in its place, with each backslash doubled")
				return
			}
		}
	}
}
