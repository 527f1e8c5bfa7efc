package text

// JSON has neither NaN nor decimals, so a function gets those exactly only if its runner knows the types of the columns. This
// file has what a tap with typed columns needs in order to notice that it does not.

import "slices"

// FunctionFields says which top-level fields of a tap's rows may reach a function without their types.
type FunctionFields struct {
	All   bool
	Names []string // ignored if All is set
}

// WithFunctionFields returns a copy of c with those fields.
func WithFunctionFields(c Config, fields FunctionFields) Config {
	c.functionFields = fields
	return c
}

// MayLoseType reports whether a column is among the FunctionFields of c.
func MayLoseType(c Config, column string) bool {
	return c.functionFields.All || slices.Contains(c.functionFields.Names, column)
}

// columnWarning is a key of Config.warned.
type columnWarning struct{ column string }

// WarnOfNonFinite logs, once for each column of a tap, that a role before a function may have renamed a NaN's column.
func WarnOfNonFinite(c Config, column string) {
	if _, isRepeated := WithSharedWarnings(c).warned.LoadOrStore(columnWarning{column}, true); !isRepeated {
		Logger(c).Warn("a function gets NaN or infinity as text if its column is renamed", "column", column,
			"remedy", "keep the name of the column on the way to the function")
	}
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
