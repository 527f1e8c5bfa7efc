package jq

// weir compiles jq filters to Go closures, and falls back on the gojq interpreter for what those cannot do. gojq cannot
// be interrupted inside an operator, and the operators - * and / can be very costly, as in "x" * 1e12. This file
// therefore replaces those three with functions that can abort the filter if it would take too much time or memory. The
// replacements are written in Go because definitions in jq would take twice as long.

import (
	"encoding/json"
	"math"
	"strconv"
	"strings"
	"sync"

	"github.com/itchyny/gojq"
)

// checkedOperator returns the replacement for op, which is - * or /. gojq calls the replacement with the left and the
// right operand in args, and m holds the state and the limits of the running filter.
//
// The replacement computes results for ordinary numbers itself. It passes other operands to limitCost, the left one as
// the input and the right one as the only argument. limitCost aborts the filter, computes the result itself, or returns
// nil to let gojq's own operator compute it.
func checkedOperator(op gojq.Operator, limitCost gojqFunc) gojqFunc {
	gojqOperator := sync.OnceValue(func() *gojq.Code {
		// Compile "$l op $r". This fixed query always compiles.
		code, _ := gojq.Compile(binaryQuery(callQuery("$l"), op, callQuery("$r")), gojq.WithVariables([]string{"$l", "$r"}))
		return code
	})
	return func(m *Machine, _ any, args []any) any {
		result := fastArithmetic(op, args[0], args[1])
		if result == nil {
			result = limitCost(m, args[0], args[1:])
		}
		if result == nil {
			result, _ = gojqOperator().Run(nil, args...).Next()
		}
		return result
	}
}

// fastArithmetic returns the result that gojq would compute for two numbers. It returns nil unless float64
// arithmetic is certain to give the same result.
func fastArithmetic(op gojq.Operator, l, r any) any {
	x, leftIsInt := floatOperand(l)
	y, rightIsInt := floatOperand(r)
	isInt, result := leftIsInt && rightIsInt, x-y
	switch op {
	case gojq.OpMul:
		result = x * y
	case gojq.OpDiv:
		result = x / y
		isInt = isInt && math.Mod(x, y) == 0
	}
	switch largest := max(math.Abs(x), math.Abs(y), math.Abs(result)); {
	// Above maxExactFloat, which is 2^53, a float64 cannot represent every integer.
	case math.IsNaN(largest), largest >= min(maxExactFloat, math.MaxInt):
		return nil
	case isInt:
		return int(result)
	}
	return result
}

// floatOperand returns the value of a number, and whether gojq treats it as an integer. It returns NaN for a value that
// must be left to gojq: one that is not a number, a *big.Int, or the JSON number -0, whose sign an int cannot hold.
func floatOperand(v any) (f float64, isInt bool) {
	switch v := v.(type) {
	case int:
		return float64(v), true
	case float64:
		return v, false
	case json.Number:
		if f, err := strconv.ParseFloat(string(v), 64); err == nil && v != "-0" {
			return f, !strings.ContainsAny(string(v), ".eE")
		}
	}
	return math.NaN(), false
}
