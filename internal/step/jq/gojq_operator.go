package jq

// This file replaces the operators - * and / for filters that run in the gojq interpreter. gojq cannot be
// interrupted inside an operator, and these can be very costly, as in "x" * 1e12. The replacements are written in
// Go because definitions in jq would take twice as long.

import (
	"encoding/json"
	"math"
	"strconv"
	"strings"
	"sync"

	"github.com/itchyny/gojq"
)

// checkedOperator returns the replacement for op, which is - * or /. The replacement computes results for ordinary
// numbers itself. For other operands it calls check, which aborts the filter, returns the result, or returns nil to
// let gojq's own operator compute it.
func checkedOperator(op gojq.Operator, check gojqFunc) gojqFunc {
	code := sync.OnceValue(func() *gojq.Code {
		// Compile "$l op $r". This fixed query always compiles.
		code, _ := gojq.Compile(binaryQuery(callQuery("$l"), op, callQuery("$r")), gojq.WithVariables([]string{"$l", "$r"}))
		return code
	})
	return func(m *Machine, _ any, args []any) any {
		result := fastArithmetic(op, args[0], args[1])
		if result == nil {
			result = check(m, args[0], args[1:])
		}
		if result == nil {
			result, _ = code().Run(nil, args...).Next()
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

// floatOperand returns the value of a number, and whether gojq treats it as an integer. It returns NaN for other
// types, for a *big.Int, and for the text -0.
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
