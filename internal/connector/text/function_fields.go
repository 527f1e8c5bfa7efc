package text

import "slices"

// FunctionFields says which top-level fields of a tap's rows may reach a function.
type FunctionFields struct {
	All   bool
	Names []string // ignored if All is set
}

// WithFunctionFields returns a copy of c that warns of the values in those fields that JSON cannot carry exactly.
func WithFunctionFields(c Config, fields FunctionFields) Config {
	c.functionFields = fields
	return c
}

// MayReachFunction reports whether a function may get the values of a column.
func MayReachFunction(c Config, column string) bool {
	return c.functionFields.All || slices.Contains(c.functionFields.Names, column)
}

// columnWarning is a key of Config.warned.
type columnWarning struct{ column string }

// WarnOfColumn logs a warning, unless some reader of the tap has already warned of that column.
func WarnOfColumn(c Config, message, column string, args ...any) {
	if _, hasWarned := WithSharedWarnings(c).warned.LoadOrStore(columnWarning{column}, true); !hasWarned {
		Logger(c).Warn(message, append([]any{"column", column}, args...)...)
	}
}
