// Package colname matches the column names in a pipeline file with those of an input. A name that no column has exactly
// matches one in another letter case, if only one fits.
package colname

import (
	"fmt"
	"slices"
	"strings"
)

// Respell returns the columns, with each one that a name matches only in another letter case replaced by that name. A column
// that is among the names keeps its spelling. Names that match nothing are left to the caller.
//
// The error continues a sentence whose subject is the input. The result may be columns itself.
func Respell(columns, names []string) ([]string, error) {
	respelled := columns
	for _, name := range names {
		if slices.Contains(respelled, name) {
			continue
		}
		fits := func(column string) bool { return strings.EqualFold(column, name) && !slices.Contains(names, column) }
		first := slices.IndexFunc(respelled, fits)
		if first < 0 {
			continue
		}
		rest := respelled[first+1:]
		if second := slices.IndexFunc(rest, fits); second >= 0 {
			return nil, fmt.Errorf("has the columns %.60q and %.60q, which both match %.60q: write one of them exactly",
				respelled[first], rest[second], name)
		}
		respelled = slices.Concat(respelled[:first], []string{name}, rest)
	}
	return respelled, nil
}

// Index returns the index of the column that name matches, or -1 if there is none. The error is that of Respell.
func Index(columns []string, name string) (int, error) {
	respelled, err := Respell(columns, []string{name})
	return slices.Index(respelled, name), err
}
