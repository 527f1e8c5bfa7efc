package jq

import (
	"encoding/json"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/itchyny/gojq"
)

// maxGojqScripts limits how many subexpressions of one filter are compiled separately for gojq, the jq interpreter that
// weir falls back on. Each becomes a gojqScript. Subexpressions may contain each other, so the work is quadratic in
// their number.
const maxGojqScripts = 100

// A compiler translates the syntax tree of one jq filter into exprs: closures that work directly on JSON text, and
// are much faster than the gojq interpreter. Subexpressions that it does not support are delegated to gojq. An expr
// keeps its closure in the field evalOne if it has at most one output, and otherwise in evalMany. Both take a Machine,
// which is the evaluation state of one goroutine.
//
// Before a filter runs, a scanner goes over the input line once, and records the offsets of the values at constant
// paths, such as .user.id. Most methods take inputPath, the constant path at which their input lies in the line, or nil
// if that is not known. A known path lets member accesses use the recorded offsets. Except for compileQuery, the
// methods return nil for a construct that they do not support.
type compiler struct {
	program          *Program
	hints            *orderHints   // gojq's objects are unordered maps; these hints put their members back in the order that jq prints
	scope            *scope        // the variables and functions that are currently visible
	inlinedBytes     int           // the total length of the function bodies inlined so far
	numScripts       int           // the subexpressions compiled for gojq so far; each is a gojqScript
	interpretedParts []*gojq.Query // the subexpressions that always run in gojq
	// numUnbounded counts the subexpressions so far whose number of outputs is not bounded by the size of the line. A
	// closure computes all its outputs at once, and might never finish with one of those. A builtin that needs only the
	// first outputs, such as limit, therefore runs in gojq if compiling its argument has raised this count.
	numUnbounded int
	// parentNeedsGojq is set when a subexpression can neither be compiled nor run in gojq on its own, usually
	// because it uses a function parameter. The enclosing call, or else the entire filter, must then run in gojq.
	parentNeedsGojq bool
}

// compileQuery compiles q, or delegates it to gojq if it is not supported. It never returns nil.
func (c *compiler) compileQuery(q *gojq.Query, inputPath *pathNode) *expr {
	numPartsBefore := len(c.interpretedParts)
	if e := c.compileToClosure(q, inputPath); e != nil {
		return e
	}
	// The failed attempt may have added subexpressions of q to interpretedParts. gojq runs all of q, so q replaces them.
	c.interpretedParts = append(c.interpretedParts[:numPartsBefore], q)
	c.numUnbounded++
	if e := c.compileForGojq(q); e != nil {
		return e
	}
	c.parentNeedsGojq = true
	return constantExpr(Value{}) // a placeholder without output
}

// compileForGojq returns an expression that runs q in gojq, or nil if q cannot run on its own. If q fails at run
// time, the expression requests that gojq rerun the entire filter.
func (c *compiler) compileForGojq(q *gojq.Query) *expr {
	if c.numScripts >= maxGojqScripts {
		return nil
	}
	// Wrap q in the variables and function definitions that it refers to.
	if q = c.scope.wrapWithDependencies(q); q == nil {
		return nil
	}
	s, err := c.program.newGojqScript(q, c.hints)
	if err != nil {
		return nil
	}
	c.numScripts++
	return &expr{interpreted: true, evalMany: func(m *Machine, in Value) {
		// gojq must decode the input, which reads its text once more. The Machine limits how many bytes may be read again in
		// such ways. Beyond that limit, gojq reruns the entire filter. The argument true tells run that s is a subexpression.
		if m.chargeScanBudget(in); m.needsFallback || s.run(m, in, true) != nil {
			m.needsFallback = true
		}
	}}
}

// compileToClosure compiles the outermost construct of q to a closure. Its subexpressions may still run in gojq.
func (c *compiler) compileToClosure(q *gojq.Query, inputPath *pathNode) *expr {
	switch {
	case len(q.FuncDefs) > 0:
		return c.compileDefinitions(q, inputPath)
	case q.Term != nil:
		return c.compileTerm(q.Term, inputPath)
	case len(q.Patterns) > 0:
		return c.compileDestructuring(c.compileQuery(q.Left, inputPath), q.Patterns, func() *expr { return c.compileQuery(q.Right, inputPath) })
	}
	switch q.Op {
	case gojq.OpPipe:
		left := c.compileQuery(q.Left, inputPath)
		right := c.compileQuery(q.Right, left.outputPath)
		// Let gojq run both sides together, which avoids encoding and decoding the values between them.
		if left.interpreted && right.interpreted {
			return nil
		}
		return pipeExpr(left, right)
	case gojq.OpComma:
		return commaExpr(c.compileQuery(q.Left, inputPath), c.compileQuery(q.Right, inputPath))
	case gojq.OpAlt:
		return alternativeExpr(c.compileQuery(q.Left, inputPath), c.compileQuery(q.Right, inputPath))
	case gojq.OpAnd:
		return ifExpr(c.compileQuery(q.Left, inputPath), truthinessExpr(c.compileQuery(q.Right, inputPath)), constantExpr(falseValue))
	case gojq.OpOr:
		return ifExpr(c.compileQuery(q.Left, inputPath), constantExpr(trueValue), truthinessExpr(c.compileQuery(q.Right, inputPath)))
	}
	if f := checkedOperatorFunc(q.Op, q); f != nil {
		return c.binaryExpr(c.compileQuery(q.Left, inputPath), c.compileQuery(q.Right, inputPath), f)
	}
	return c.compileAssignment(q, inputPath)
}

// checkedOperatorFunc is operatorFunc with the check that q, which applies op, needs for cells.
func checkedOperatorFunc(op gojq.Operator, q *gojq.Query) binaryFunc {
	if mayComputeWithCells(op, q) {
		return withOperandCheck(op, operatorFunc(op))
	}
	return operatorFunc(op)
}

// operatorFunc returns the implementation of a comparison or arithmetic operator, or nil for any other operator.
func operatorFunc(op gojq.Operator) binaryFunc {
	switch op {
	case gojq.OpEq:
		return func(m *Machine, l, r Value) Value { return boolValue(m.equal(l, r)) }
	case gojq.OpNe:
		return func(m *Machine, l, r Value) Value { return boolValue(!m.equal(l, r)) }
	case gojq.OpLt:
		return func(m *Machine, l, r Value) Value { return boolValue(m.compareForOrder(l, r) < 0) }
	case gojq.OpLe:
		return func(m *Machine, l, r Value) Value { return boolValue(m.compareForOrder(l, r) <= 0) }
	case gojq.OpGt:
		return func(m *Machine, l, r Value) Value { return boolValue(m.compareForOrder(l, r) > 0) }
	case gojq.OpGe:
		return func(m *Machine, l, r Value) Value { return boolValue(m.compareForOrder(l, r) >= 0) }
	case gojq.OpAdd:
		return addValues
	case gojq.OpSub, gojq.OpMul, gojq.OpDiv, gojq.OpMod:
		return func(m *Machine, l, r Value) Value { return m.applyArithmetic(op, l, r) }
	}
	return nil
}

func (c *compiler) compileTerm(t *gojq.Term, inputPath *pathNode) *expr {
	if len(t.SuffixList) > 0 {
		return c.compileSuffix(t, inputPath)
	}
	switch t.Type {
	case gojq.TermTypeIdentity:
		return identityExpr(inputPath)
	case gojq.TermTypeNull:
		return constantExpr(nullValue)
	case gojq.TermTypeTrue:
		return constantExpr(trueValue)
	case gojq.TermTypeFalse:
		return constantExpr(falseValue)
	case gojq.TermTypeNumber:
		return numberLiteral(t.Number)
	case gojq.TermTypeString:
		return c.compileString(t.Str, inputPath)
	case gojq.TermTypeFormat:
		return &expr{evalOne: formatBuiltins[t.Format]}
	case gojq.TermTypeIndex:
		return c.compileIndex(nil, t.Index, inputPath)
	case gojq.TermTypeFunc:
		return c.compileCall(t.Func, inputPath)
	case gojq.TermTypeRecurse:
		return &expr{evalMany: pushDescendants}
	case gojq.TermTypeReduce:
		r := t.Reduce
		return c.compileFold(gojq.Foreach{Query: r.Query, Patterns: r.Patterns, Start: r.Start, Update: r.Update}, inputPath)
	case gojq.TermTypeForeach:
		f := *t.Foreach
		if f.Extract == nil {
			f.Extract = &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeIdentity}}
		}
		return c.compileFold(f, inputPath)
	case gojq.TermTypeObject:
		return c.compileObject(t.Object, inputPath)
	case gojq.TermTypeArray:
		if t.Array.Query == nil {
			return constantExpr(Value{text: []byte("[]")})
		}
		return collectOutputs(c.compileQuery(t.Array.Query, inputPath), newArray)
	case gojq.TermTypeUnary:
		if t.Unary.Op == gojq.OpSub {
			return pipeExpr(c.compileQuery(&gojq.Query{Term: t.Unary.Term}, inputPath), &expr{evalOne: negate})
		}
	case gojq.TermTypeIf:
		return c.compileIf(t.If, inputPath)
	case gojq.TermTypeTry:
		return c.compileTry(t, inputPath)
	case gojq.TermTypeQuery:
		return c.compileToClosure(t.Query, inputPath)
	}
	return nil
}

// numberLiteral compiles a number as gojq would print it, so 1.0 becomes 1. It returns nil if no JSON text would
// behave exactly as the literal does in gojq.
func numberLiteral(text string) *expr {
	if isInteger([]byte(text)) {
		if json.Valid([]byte(text)) {
			return constantExpr(Value{text: []byte(text)})
		}
	} else if f, err := strconv.ParseFloat(text, 64); err == nil && roundTrips(f) {
		// The flag records that gojq holds the literal as a float, even if it prints like an integer.
		return constantExpr(Value{appendFloat(nil, f), flagMaybeFloat})
	}
	return nil
}

func stringLiteral(s string) *expr { return constantExpr(Value{text: appendQuoted(nil, s)}) }

// compileString compiles a string literal, which may contain interpolations.
func (c *compiler) compileString(s *gojq.String, inputPath *pathNode) *expr {
	if s.Queries == nil {
		if !utf8.ValidString(s.Str) {
			return nil
		}
		return stringLiteral(s.Str)
	}
	var parts []*expr
	// Interpolations with several outputs yield a string for each combination. In jq the last interpolation varies most
	// slowly, and in cartesianProduct the first part does, so the parts are listed in reverse.
	for _, q := range slices.Backward(s.Queries) {
		part := c.compileQuery(q, inputPath)
		// Literal text is a string term. Any other part is an interpolation, whose value must be formatted as a string.
		if q.Term.Str == nil {
			part = pipeExpr(part, &expr{evalOne: formatBuiltins[s.Format]})
		}
		parts = append(parts, part)
	}
	return c.cartesianProduct(parts, func(m *Machine, _ Value, parts []Value) Value {
		start := len(m.scratch)
		m.scratch = append(m.scratch, '"')
		for _, part := range slices.Backward(parts) {
			m.writeWithoutDelimiters(part)
		}
		m.scratch = append(m.scratch, '"')
		// Return the JSON value that was written to scratch since start. The 0 means that the value has no flags.
		return m.finishValue(start, 0)
	})
}

func (c *compiler) compileIf(e *gojq.If, inputPath *pathNode) *expr {
	otherwise := identityExpr(inputPath)
	if e.Else != nil {
		otherwise = c.compileQuery(e.Else, inputPath)
	}
	for _, elif := range slices.Backward(e.Elif) {
		otherwise = ifExpr(c.compileQuery(elif.Cond, inputPath), c.compileQuery(elif.Then, inputPath), otherwise)
	}
	return ifExpr(c.compileQuery(e.Cond, inputPath), c.compileQuery(e.Then, inputPath), otherwise)
}
