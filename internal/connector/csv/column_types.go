package csv

// This file chooses the types that the columns have for a function that takes frames. The rules are DuckDB's, except that
// hexadecimal numbers, integers beyond 64 bits, and all numbers with leading zeros are text.

import (
	"bytes"
	"slices"
	"strconv"

	"weir/internal/base/fieldpath"
	"weir/internal/configkey"
)

// A ColumnType says what a frame has for the cells of a column. The values are stored.
type ColumnType string

// The types of columns.
const (
	Boolean ColumnType = "boolean"
	Integer ColumnType = "integer"
	Float   ColumnType = "float"
	Text    ColumnType = "text"
)

// columnTypes lists the types in the order of preference.
var columnTypes = []ColumnType{Boolean, Integer, Float, Text}

// ColumnTypes has the type of each column by its name. Any other column is Text.
type ColumnTypes map[string]ColumnType

// TypesKey parses the value of a tap's key "types". It yields nil for text, and the declared columns otherwise.
var TypesKey = configkey.NewType(configkey.AnyOf(typesWord.Schema, configkey.MapOf(columnTypeWord.Schema)), readTypes)

var typesWord, columnTypeWord = configkey.Enum("auto", "text"), configkey.OneOf(columnTypes...)

func readTypes(d *configkey.Decoder, n configkey.Node, key string) (ColumnTypes, error) {
	declared := make(ColumnTypes)
	if configkey.IsMapping(n) {
		return declared, d.ForEachPair(n, key, func(column string, _, value configkey.Node) (err error) {
			declared[column], err = columnTypeWord.Read(d, value, "the type of "+column)
			return err
		})
	}
	if word, err := typesWord.Read(d, n, key); word != "auto" {
		return nil, err
	}
	return declared, nil
}

// Fits reports whether a cell is a value of type t. An empty cell is the null of each type.
func (f *FileFormat) Fits(t ColumnType, cell []byte) bool {
	number := bytes.TrimPrefix(bytes.Trim(cell, " "), []byte("-"))
	switch {
	case len(cell) == 0, t == Text:
		return true
	case t == Boolean:
		return isOneOf(cell, "true", "false", "t", "f", "yes", "no")
	case len(number) > 1 && number[0] == '0' && isDigit(number[1]):
		return false
	case len(number) > 0 && len(skipDigits(number)) == 0:
		_, err := strconv.ParseInt(string(bytes.Trim(cell, " ")), 10, 64)
		return err == nil
	}
	return t == Float && (f.isFraction(number) || isOneOf(number, "nan", "inf", "infinity"))
}

// isFraction reports whether text is digits with a decimal mark, an exponent, or both.
func (f *FileFormat) isFraction(text []byte) bool {
	mark := []byte(".")
	if f.dialect.Decimal == "," {
		mark = []byte(",")
	}
	rest := skipDigits(bytes.TrimPrefix(skipDigits(text), mark))
	if !slices.ContainsFunc(text[:len(text)-len(rest)], isDigit) {
		return false
	} else if len(rest) == 0 || rest[0] != 'e' && rest[0] != 'E' {
		return len(rest) == 0
	}
	_, err := strconv.ParseInt(string(rest[1:]), 10, 16)
	return err == nil
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

func skipDigits(text []byte) []byte {
	for len(text) > 0 && isDigit(text[0]) {
		text = text[1:]
	}
	return text
}

func isOneOf(text []byte, words ...string) bool {
	return slices.ContainsFunc(words, func(word string) bool { return bytes.EqualFold(text, []byte(word)) })
}

// maxTypeSampleRows is how many rows choose the types, as in DuckDB.
const maxTypeSampleRows = 20_480

// DetectTypes returns the first type that all cells of each column fit, or nil if text has no row. text starts with a row of data.
// A column without values, or one that `numbers` lists, is left out.
func (f *FileFormat) DetectTypes(text []byte, atEOF bool) ColumnTypes {
	candidates := make(map[string][]ColumnType)
	var row []byte
	rows := 0
	for n := 1; n > 0 && len(text) > 0 && rows < maxTypeSampleRows; text = text[n:] {
		var err error
		if row, n, err = f.Append(row[:0], text, 0, atEOF, false); err != nil || len(row) == 0 { // The reader reports an invalid row.
			continue
		}
		rows++
		for name, value := range fieldpath.Members(row) {
			if value[0] != '"' || len(value) == len(`""`) {
				continue
			}
			fitting, isKnown := candidates[string(name)]
			if !isKnown {
				fitting = slices.Clone(columnTypes)
			}
			candidates[string(name)] = slices.DeleteFunc(fitting, func(t ColumnType) bool { return !f.Fits(t, value[1:len(value)-1]) })
		}
	}
	if rows == 0 {
		return nil
	}
	types := make(ColumnTypes)
	for name, fitting := range candidates {
		types[name] = fitting[0]
	}
	return types
}
