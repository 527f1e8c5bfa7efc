package jq

// The operators of gojq that need a limit. They are Go functions, since a definition in jq would take twice as long.

import (
	"encoding/json"
	"math"
	"strconv"
	"strings"
	"sync"

	"github.com/itchyny/gojq"
)

// limitedOperator makes one of - * and /. It computes with ordinary numbers itself. For other operands it runs a check, which returns
// the result, or nil to leave them to gojq.
func limitedOperator(op gojq.Operator, check native) native {
	code := sync.OnceValue(func() *gojq.Code {
		code, _ := gojq.Compile(infix(calling("$l"), op, calling("$r")), gojq.WithVariables([]string{"$l", "$r"})) // It is valid.
		return code
	})
	return func(m *Machine, _ any, args []any) any {
		result := calculate(op, args[0], args[1])
		if result == nil {
			result = check(m, args[0], args[1:])
		}
		if result == nil {
			result, _ = code().Run(nil, args...).Next()
		}
		return result
	}
}

// calculate returns what gojq makes of two numbers, or nil unless floats certainly give the same.
func calculate(op gojq.Operator, l, r any) any {
	x, leftWhole := operand(l)
	y, rightWhole := operand(r)
	whole, result := leftWhole && rightWhole, x-y
	switch op {
	case gojq.OpMul:
		result = x * y
	case gojq.OpDiv:
		result = x / y
		whole = whole && math.Mod(x, y) == 0
	}
	switch largest := max(math.Abs(x), math.Abs(y), math.Abs(result)); {
	case math.IsNaN(largest), largest >= min(exactMax, math.MaxInt):
		return nil
	case whole:
		return int(result)
	}
	return result
}

// operand returns the value of a number, and whether gojq holds it as an integer. Anything else is NaN.
func operand(v any) (f float64, whole bool) {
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
