package text

// JSON has neither NaN nor decimals, so a function gets those exactly only if its runner knows the types of the columns. This
// file has what a tap with typed columns needs in order to notice that it does not.

import (
	"bytes"
	"fmt"
	"slices"

	"weir/stream"
)

// FunctionFields says which top-level fields of a tap's rows may reach a function without their types.
type FunctionFields struct {
	All   bool
	Names []string // ignored if All is set
}

// Has reports whether a field is among f.
func (f FunctionFields) Has(name string) bool { return f.All || slices.Contains(f.Names, name) }

// WithFunctionFields returns a copy of c with those fields.
func WithFunctionFields(c Config, fields FunctionFields) Config {
	c.functionFields = fields
	return c
}

// MayLoseType reports whether a column is among the FunctionFields of c.
func MayLoseType(c Config, column string) bool { return c.functionFields.Has(column) }

// NonFiniteError returns the error for a NaN or an infinity in a column of which MayLoseType is true.
func NonFiniteError(column string, value []byte, remedy string) error {
	return &stream.ConfigError{Err: fmt.Errorf("the column %.60q has the value %s, which a function may get as text: %s, "+
		"or to accept the text, set input: json on the function", column, bytes.Trim(value, `"`), remedy)}
}

// A TypeCheck returns an error if a function downstream lacks the types of some columns of a Parquet file. schema has the
// form of connector.InputTable.Schema. hasInexactValue means that they have a NaN, an infinity, or a decimal that a double
// would round. A TypeCheck is safe for concurrent use.
type TypeCheck func(file string, schema []byte, hasInexactValue bool) error

// WithTypeCheck returns a copy of c with that check, which may be nil.
func WithTypeCheck(c Config, check TypeCheck) Config {
	c.typeCheck = check
	return c
}

// TypeCheckOf returns the value that was passed to WithTypeCheck, or nil.
func TypeCheckOf(c Config) TypeCheck { return c.typeCheck }
