package sqlite

// SQLite stores any value in any column. An empty cell in a column of integers would count as 0 in a mean, and exceed every
// number. This file therefore converts each value by the type that its column declares, and rejects one that does not fit.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"weir/internal/connector/table"
	"weir/internal/expr/jq"
	"weir/stream"
)

// A typeClass groups the declared types that convert values alike.
type typeClass int

const (
	classAny     typeClass = iota // text, bytes, or no type: a value is bound as it is
	classNumber                   // holds integers of 64 bits, and floats
	classFloat                    // turns integers into floats
	classBoolean                  // holds 1 and 0
	classOther                    // such as DATE: only an empty text is converted, to NULL
)

// typeClasses are tried in order. SQLite's own rule looks for INT anywhere in a name, and so takes INTERVAL for a number.
var typeClasses = []struct {
	declared *regexp.Regexp
	class    typeClass
}{
	{regexp.MustCompile(`(?i)\b((TINY|SMALL|MEDIUM|BIG)?INT(EGER|\d*)|NUMERIC|DECIMAL|NUMBER)\b`), classNumber},
	{regexp.MustCompile(`(?i)CHAR|CLOB|TEXT|STRING|BLOB|BINARY|^(ANY)?$`), classAny},
	{regexp.MustCompile(`(?i)REAL|FLOA|DOUB`), classFloat},
	{regexp.MustCompile(`(?i)^BOOL`), classBoolean},
}

func classOf(declaredType string) typeClass {
	for _, t := range typeClasses {
		if t.declared.MatchString(declaredType) {
			return t.class
		}
	}
	return classOther
}

// loadTypeClasses reads the declared types. Each transaction does that, since another sink may have chosen them meanwhile.
func (s *sink) loadTypeClasses(ctx context.Context, queryRow queryRowFunc) error {
	names, types, err := s.queryColumns(ctx, queryRow)
	s.classes = make([]typeClass, len(s.Columns))
	for i, c := range s.Columns {
		for j, name := range names {
			if strings.EqualFold(name, c.Name) {
				s.classes[i] = classOf(types[j])
			}
		}
	}
	return err
}

// bindValue returns the Go value to bind for column i. The error is a stream.Poison.
func (s *sink) bindValue(i int, v table.Value) (any, error) {
	value, err := convert(v, s.classes[i])
	if err != nil {
		return nil, stream.Poison(fmt.Errorf("column %s cannot store %.40q, which %w: correct the value, or create the table with another type",
			s.Columns[i].Name, v.Text, err))
	}
	return value, nil
}

// These errors complete a sentence about a value.
var (
	errNotNumber  = errors.New("is not a number")
	errNotBoolean = errors.New("is not a boolean")
	errRounded    = errors.New("it would round")
)

// booleanByText has the spellings that Postgres accepts, in lower case.
var booleanByText = map[string]bool{
	"true": true, "t": true, "yes": true, "y": true, "on": true, "1": true,
	"false": false, "f": false, "no": false, "n": false, "off": false, "0": false,
}

func convert(v table.Value, class typeClass) (any, error) {
	text := bytes.TrimSpace(v.Text)
	switch {
	case class == classAny, v.Kind < jq.Number:
		return driverValue(v), nil
	case len(text) == 0:
		return nil, nil
	case class == classOther, class == classBoolean && v.Kind == jq.Number:
		return driverValue(v), nil
	case class == classBoolean, bytes.EqualFold(text, []byte("true")), bytes.EqualFold(text, []byte("false")):
		if value, isBoolean := booleanByText[strings.ToLower(string(text))]; isBoolean {
			return value, nil
		}
		return nil, errNotBoolean
	}
	return parseNumber(string(text), class)
}

// parseNumber returns an int64 or a float64, or nil for NaN, which SQLite lacks.
func parseNumber(text string, class typeClass) (any, error) {
	n, intErr := strconv.ParseInt(text, 10, 64)
	if intErr == nil && class == classNumber {
		return n, nil
	}
	f, err := strconv.ParseFloat(text, 64)
	isInteger := strings.Trim(text, "+-0123456789") == ""
	switch {
	case errors.Is(err, strconv.ErrSyntax), strings.ContainsAny(text, "xX_"): // Go also reads hexadecimal floats.
		return nil, errNotNumber
	case err != nil, isInteger && !isExactFloat(text, f):
		return nil, errRounded
	case math.IsNaN(f):
		return nil, nil
	}
	return f, nil
}

// isExactFloat reports whether the finite f equals the integer that text spells.
func isExactFloat(text string, f float64) bool {
	if math.Abs(f) < 1<<53 {
		return true
	}
	n, _ := new(big.Int).SetString(text, 10) // The caller has checked the syntax.
	_, accuracy := n.Float64()
	return accuracy == big.Exact
}

// driverValue converts a column value to the Go value of its own type. Bytes that are not valid text become a BLOB.
func driverValue(v table.Value) any {
	switch v.Kind {
	case jq.Null:
		return nil
	case jq.False, jq.True:
		return v.Kind == jq.True
	case jq.Number:
		if bytes.ContainsAny(v.Text, ".eE") || bytes.HasSuffix(v.Text, []byte("Infinity")) {
			if n, err := strconv.ParseFloat(string(v.Text), 64); err == nil {
				return n
			}
		} else if n, err := strconv.ParseInt(string(v.Text), 10, 64); err == nil {
			return n
		}
		// The number fits neither an int64 nor a float64. SQLite would round it, so it is stored as text.
	}
	if utf8.Valid(v.Text) && bytes.IndexByte(v.Text, 0) < 0 {
		return string(v.Text)
	}
	return bytes.Clone(v.Text)
}
