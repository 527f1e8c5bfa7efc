package text

// JSON has neither NaN nor decimals. Unless its runner converts Parquet's values, a function therefore gets NaN and infinity
// as text, and a decimal as a double. A tap with typed columns warns of the first such value in each column that may reach one.

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
)

// doubleDigits is the most decimal digits that a double always preserves.
const doubleDigits = 15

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

// A NumberCheck watches one numeric column. It is not safe for concurrent use, and does nothing if it is nil.
type NumberCheck struct {
	cfg            Config
	column, remedy string
	isDecimal      bool
	hasWarned      bool
}

// NewNumberCheck returns the check for a column of floats or decimals, or nil if no function can get its values.
func NewNumberCheck(c Config, column string, isDecimal bool, remedy string) *NumberCheck {
	if !c.functionFields.All && !slices.Contains(c.functionFields.Names, column) {
		return nil
	}
	return &NumberCheck{cfg: WithSharedWarnings(c), column: column, remedy: remedy, isDecimal: isDecimal}
}

// Check takes the JSON of a value that is not null. It warns if a function would get another value, unless some reader of
// the tap has already warned of that column.
func (n *NumberCheck) Check(value []byte) {
	switch {
	case n == nil || n.hasWarned:
	case value[0] == '"':
		n.warn("a function may get NaN or infinity as text", value)
	case n.isDecimal && exceedsDouble(value):
		n.warn("a function may get a decimal that a double cannot hold", value)
	}
}

// columnWarning is a key of Config.warned.
type columnWarning struct{ column string }

func (n *NumberCheck) warn(message string, value []byte) {
	n.hasWarned = true
	if _, isRepeated := n.cfg.warned.LoadOrStore(columnWarning{n.column}, true); !isRepeated {
		Logger(n.cfg).Warn(message, "column", n.column, "value", fmt.Sprintf("%.80s", bytes.Trim(value, `"`)), "remedy", n.remedy)
	}
}

// exceedsDouble reports whether a number without an exponent is printed as another after it was parsed as a double.
func exceedsDouble(number []byte) bool {
	significant := bytes.Trim(number, "-0.")
	if len(significant)-bytes.Count(significant, []byte(".")) <= doubleDigits {
		return false
	}
	double, err := strconv.ParseFloat(string(number), 64)
	if err != nil {
		return true
	}
	if bytes.Contains(number, []byte(".")) {
		number = bytes.TrimSuffix(bytes.TrimRight(number, "0"), []byte("."))
	}
	var buf [40]byte
	return !bytes.Equal(strconv.AppendFloat(buf[:0], double, 'f', -1, 64), number)
}
