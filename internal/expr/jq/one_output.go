package jq

import (
	"slices"

	"github.com/itchyny/gojq"
)

// oneOutputFunctions are common functions that give at most one output for each output of their arguments.
var oneOutputFunctions = []string{
	"select", "del", "has", "not", "length", "keys", "add", "min", "max", "floor", "round", "tostring", "tonumber", "test", "map", "empty",
}

// HasAtMostOneOutput reports whether the syntax of a filter shows that it never gives several outputs for a line.
func HasAtMostOneOutput(filter string) bool {
	q, err := gojq.Parse(filter)
	if err != nil || len(filter) > maxFilterBytes {
		return false
	}
	mayHaveSeveral := false
	walkSyntax(q, func(node any) {
		switch n := node.(type) {
		case *gojq.Query:
			mayHaveSeveral = mayHaveSeveral || n.Op == gojq.OpComma
		case *gojq.Suffix:
			mayHaveSeveral = mayHaveSeveral || n.Iter
		case *gojq.Term:
			mayHaveSeveral = mayHaveSeveral || n.Type == gojq.TermTypeRecurse
		case *gojq.Func:
			mayHaveSeveral = mayHaveSeveral || n.Name[0] != '$' && !slices.Contains(oneOutputFunctions, n.Name)
		case *gojq.FuncDef:
			mayHaveSeveral = true
		}
	})
	return !mayHaveSeveral
}
