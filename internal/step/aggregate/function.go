package aggregate

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"weir/internal/expr/jq"
)

// aggregateFunc identifies the function that computes one output field of an aggregate step, such as sum in
// "sum(.bytes)". The user lists those fields under the key `into`.
//
// The numeric values must not change. Nodes exchange and store partly aggregated results, whose checksum covers these
// values, so that a result that was made with other functions is rejected.
type aggregateFunc uint8

const (
	funcCount aggregateFunc = iota
	funcSum
	funcMin
	funcMax
	funcMean
	funcDistinct
	funcCollect
	funcQuantile
	funcTop
	funcMinBy
	funcMaxBy
)

// hasCollectionState reports whether the state of f, which is what it accumulates from the lines, is a collection as
// opposed to a single value.
func (f aggregateFunc) hasCollectionState() bool { return f > funcMean }

// hasNumericState reports whether f is sum, min, max or mean. These all have the same state after a single input
// number, namely that number.
func (f aggregateFunc) hasNumericState() bool { return funcSum <= f && f <= funcMean }

// storesAllValues reports whether f stores every different value, so that its state is unbounded.
func (f aggregateFunc) storesAllValues() bool { return f == funcDistinct || f == funcCollect }

// storesPairs reports whether f takes two filters, a key to rank the lines by and a value to report. Such a function
// stores the pairs with the highest or lowest keys, ordered by key.
func (f aggregateFunc) storesPairs() bool { return f == funcTop || f == funcMinBy || f == funcMaxBy }

// signature describes how a function is called, for error messages. parseCall also counts the semicolons in example to
// learn how many arguments the function takes.
type signature struct{ name, argsDescription, example string }

var signatures = []signature{
	funcCount:    {"count", "a filter", ".bytes"},
	funcSum:      {"sum", "a filter", ".bytes"},
	funcMin:      {"min", "a filter", ".bytes"},
	funcMax:      {"max", "a filter", ".bytes"},
	funcMean:     {"mean", "a filter", ".bytes"},
	funcDistinct: {"distinct", "a filter", ".user"},
	funcCollect:  {"collect", "a filter", ".id"},
	funcQuantile: {"quantile", "a number from 0 to 1 and a filter", "0.95; .ms"},
	funcTop:      {"top", "a whole number from 1 to 10000, a key and a value", "3; .ms; .url"},
	funcMinBy:    {"min_by", "a key and a value", ".ms; .url"},
	funcMaxBy:    {"max_by", "a key and a value", ".ms; .url"},
}

// maxTopValues limits the first argument of top. Inserting one value may shift all the others.
const maxTopValues = 10_000

// argument is one argument of a function call, with its byte offset in the field's expression.
type argument struct {
	text   string
	offset int
}

// parseCall parses c.Expr, a call such as "top(3; .ms; .url)". A column is one output field of the step. parseCall sets
// the column's function, and its constant first argument if it has one. It returns the arguments that are jq filters.
func (c *column) parseCall() ([]argument, error) {
	expr := strings.TrimRightFunc(c.Expr, unicode.IsSpace)
	name, _, hasParen := strings.Cut(expr, "(")
	end := len(name) + findClosingParen(expr[len(name):])
	i := slices.IndexFunc(signatures, func(s signature) bool { return s.name == strings.TrimSpace(name) })
	if i < 0 {
		return nil, &FieldError{c.Name, 0,
			"expected count, sum, min, max, mean, distinct, quantile, top, min_by, max_by or collect, as in sum(.bytes)"}
	}
	c.function = aggregateFunc(i)
	s := signatures[i]
	usage := fmt.Sprintf("%s needs %s, such as %[1]s(%[3]s)", s.name, s.argsDescription, s.example)
	switch {
	case c.function == funcCount && (!hasParen || expr[len(name):] == "(*)"):
		return nil, nil
	case !hasParen:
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
		argEnd := findArgumentEnd(rest.text)
		if argEnd < 0 {
			return nil, &FieldError{c.Name, len(expr) - 1, usage}
		}
		arguments = append(arguments, argument{rest.text[:argEnd], rest.offset})
		rest = argument{rest.text[argEnd+1:], rest.offset + argEnd + 1}
	}
	arguments = append(arguments, rest)
	if c.function != funcQuantile && c.function != funcTop {
		c.maxPairs = 1 // min_by and max_by keep one pair, and the other functions ignore this
		return arguments, nil
	}
	if !c.parseConstant(arguments[0].text) {
		return nil, &FieldError{c.Name, arguments[0].offset, usage}
	}
	return arguments[1:], nil
}

// parseConstant parses the first argument of top or quantile. It allows parentheses, because the pipeline file may take
// the number from a variable, as ${VAR}, and weir substitutes such a number in parentheses.
func (c *column) parseConstant(text string) bool {
	// A decimal is an integer divided by 10^scale. The integer is in the field small if it fits an int64, and else in large.
	number, ok := parseDecimal([]byte(strings.Trim(text, "() \t\r\n")), maxDigits)
	if c.function == funcTop {
		c.maxPairs = int(number.small)
		return ok && number.scale == 0 && 1 <= number.small && number.small <= maxTopValues
	}
	c.quantileFraction = number
	return ok && number.large == nil && number.scale < len(powersOfTen) && 0 <= number.small && number.small <= powersOfTen[number.scale]
}

// findArgumentEnd returns the offset of the semicolon that ends the first filter in text, or -1 if there is none.
//
// Semicolons also occur in strings, comments, calls and definitions, so it tries to compile each candidate prefix. If
// none compiles, it returns the first semicolon, and the later compilation reports the error.
func findArgumentEnd(text string) int {
	const maxAttempts = 100 // Each attempt scans the text again.
	for i, attempts := 0, 0; i < len(text) && attempts < maxAttempts; i++ {
		if text[i] != ';' {
			continue
		}
		if _, err := jq.Compile("(" + text[:i] + ")"); err == nil {
			return i
		}
		attempts++
	}
	return strings.IndexByte(text, ';')
}

// findClosingParen returns the offset of the parenthesis that closes the one at the start of text, or len(text) if
// there is none. It also returns len(text) at a comment or a string interpolation, which only jq can parse.
func findClosingParen(text string) int {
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
