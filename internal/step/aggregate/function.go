package aggregate

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"weir/internal/step/jq"
)

// function is what a field of Into computes. Its number is part of the checksum of a partial.
type function uint8

const (
	count function = iota
	sum
	minimum
	maximum
	mean
	distinct
	collect
	quantile
	top
	minBy
	maxBy
)

// hasElements reports whether the state of f is a list or items.
func (f function) hasElements() bool { return f > mean }

// takesNumbers reports whether the state of one number is that number.
func (f function) takesNumbers() bool { return sum <= f && f <= mean }

func (f function) hasItems() bool { return f == distinct || f == collect }

func (f function) hasPairs() bool { return f == top || f == minBy || f == maxBy }

// signature says how a function is called. The example has as many arguments as each call.
type signature struct{ name, needs, example string }

var signatures = []signature{
	count:    {"count", "a filter", ".bytes"},
	sum:      {"sum", "a filter", ".bytes"},
	minimum:  {"min", "a filter", ".bytes"},
	maximum:  {"max", "a filter", ".bytes"},
	mean:     {"mean", "a filter", ".bytes"},
	distinct: {"distinct", "a filter", ".user"},
	collect:  {"collect", "a filter", ".id"},
	quantile: {"quantile", "a number from 0 to 1 and a filter", "0.95; .ms"},
	top:      {"top", "a whole number from 1 to 10000, a key and a value", "3; .ms; .url"},
	minBy:    {"min_by", "a key and a value", ".ms; .url"},
	maxBy:    {"max_by", "a key and a value", ".ms; .url"},
}

// topMax is the most values that top keeps. Adding one may move all others.
const topMax = 10_000

// argument is a part of an expression.
type argument struct {
	text   string
	offset int
}

// parseCall reads a field of Into, and returns its filters.
func (c *column) parseCall() ([]argument, error) {
	expr := strings.TrimRightFunc(c.Expr, unicode.IsSpace)
	name, _, called := strings.Cut(expr, "(")
	end := len(name) + closing(expr[len(name):])
	i := slices.IndexFunc(signatures, func(s signature) bool { return s.name == strings.TrimSpace(name) })
	if i < 0 {
		return nil, &FieldError{c.Name, 0,
			"expected count, sum, min, max, mean, distinct, quantile, top, min_by, max_by or collect, as in sum(.bytes)"}
	}
	c.function = function(i)
	s := signatures[i]
	usage := fmt.Sprintf("%s needs %s, such as %[1]s(%[3]s)", s.name, s.needs, s.example)
	switch {
	case c.function == count && (!called || expr[len(name):] == "(*)"):
		return nil, nil
	case !called:
		return nil, &FieldError{c.Name, len(expr), usage}
	case end < len(expr)-1:
		return nil, &FieldError{c.Name, len(expr) - len(strings.TrimSpace(expr[end+1:])), fmt.Sprintf(
			"nothing may follow the parenthesis that closes %s(: compute within it, as in sum(.a + .b), or from several fields in a jq step downstream",
			s.name)}
	case !strings.HasSuffix(expr, ")"):
		return nil, &FieldError{c.Name, len(expr), fmt.Sprintf("the expression must end with the parenthesis that closes %s(", s.name)}
	}
	var arguments []argument
	rest := argument{expr[len(name)+1 : len(expr)-1], len(name) + 1}
	for range strings.Count(s.example, ";") {
		at := semicolon(rest.text)
		if at < 0 {
			return nil, &FieldError{c.Name, len(expr) - 1, usage}
		}
		arguments = append(arguments, argument{rest.text[:at], rest.offset})
		rest = argument{rest.text[at+1:], rest.offset + at + 1}
	}
	arguments = append(arguments, rest)
	if c.function != quantile && c.function != top {
		c.keeps = 1
		return arguments, nil
	}
	if !c.parseConstant(arguments[0].text) {
		return nil, &FieldError{c.Name, arguments[0].offset, usage}
	}
	return arguments[1:], nil
}

// parseConstant reads the first argument of top or quantile. The value of a variable comes in parentheses.
func (c *column) parseConstant(text string) bool {
	d, ok := parseDecimal([]byte(strings.Trim(text, "() \t\r\n")), digitsMax)
	if c.function == top {
		c.keeps = int(d.small)
		return ok && d.scale == 0 && 1 <= d.small && d.small <= topMax
	}
	c.share = d
	return ok && d.large == nil && d.scale < len(powers) && 0 <= d.small && d.small <= powers[d.scale]
}

// semicolon returns the offset of the semicolon after the first filter of text, or -1. Strings, comments, calls and definitions have
// semicolons too, so it asks jq. If jq accepts no filter it returns the first semicolon, and compiling shows the mistake.
func semicolon(text string) int {
	const triesMax = 100 // Each costs a pass over the text.
	for i, tries := 0, 0; i < len(text) && tries < triesMax; i++ {
		if text[i] != ';' {
			continue
		}
		if _, err := jq.Compile("(" + text[:i] + ")"); err == nil {
			return i
		}
		tries++
	}
	return strings.IndexByte(text, ';')
}

// closing returns the offset of the parenthesis that closes the one at the start of text, or the length of text. It also gives up at
// a comment and at a filter within a string, which only jq can read.
func closing(text string) int {
	depth, quoted := 0, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '#' && !quoted, strings.HasPrefix(text[i:], `\(`):
			return len(text)
		case c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case c == '(' && !quoted:
			depth++
		case c == ')' && !quoted:
			if depth--; depth == 0 {
				return i
			}
		}
	}
	return len(text)
}
