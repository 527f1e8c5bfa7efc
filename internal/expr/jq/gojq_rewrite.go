package jq

// The gojq interpreter cannot be interrupted inside a builtin or an operator. This file rewrites the syntax tree of
// a filter so that a resource check runs before each costly one:
//
//   - A builtin is shadowed by a jq definition that first calls its check. The table builtinLimits has those checks.
//   - An operator is replaced with a call of a Go function that checks and then computes. The table internalFuncs has
//     those functions, whose jq names begin with an underscore.
//
// A Machine runs filters and tracks their resource limits. The checks receive it through the variable $_machine.

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/itchyny/gojq"

	"weir/internal/expr/pattern"
)

// builtinRedefinitions holds the builtins that gojq defines in jq, in terms of other builtins. Its own definitions do
// not see the shadowing ones, so they would bypass the checks. Each entry must follow those that it calls.
//
// An entry that still needs gojq's original first saves it under the name _raw_, and then shadows it.
var builtinRedefinitions = []string{
	// These two only pass on the Machine, which knows the name and the metadata of the current input.
	`def input_filename: _filename($_machine);`,
	`def _meta_: _meta($_machine);`,
	`def add(f): [f] | add;`,
	`def del(f): delpaths([path(f)]);`,
	`def inside($all): . as $part | $all | contains($part);`,
	`def min_by(f): _min_by(map([f]));`,
	`def max_by(f): _max_by(map([f]));`,
	`def sort_by(f): _sort_by(map([f]));`,
	`def group_by(f): _group_by(map([f]));`,
	`def unique_by(f): _unique_by(map([f]));`,
	// _compare is a three-way comparison that enforces the limits.
	`def IN(s): any(_compare(s; .; $_machine) == 0; .);`,
	`def IN(s; t): any(_compare(s; t; $_machine) == 0; .);`,
	// _items_ converts an object to an array of its values. _sized checks the size of its input, and passes it on.
	`def _raw_(f): INDEX(f); def INDEX(f): _items_ | _raw_(f | _sized($_machine));`,
	`def _raw_(s; f): INDEX(s; f); def INDEX(s; f): _raw_(s; f | _sized($_machine));`,
	// _written checks a path that is about to be assigned.
	`def _raw_(f): pick(f); def pick(f): (path(f) | _written($_machine) | empty), _raw_(f);`,
	`def _raw_(f): fromstream(f); def fromstream(f): _raw_(f | (.[0]? | _written($_machine) | empty), .);`,
	// _search checks the cost of a regex search. _copied copies the replacement string for each match. gojq would share one
	// string among all matches until it joins them, so the memory limit, which watches the heap, would trigger too late.
	`def _raw_(r; s; f): sub(r; s; f); def sub($r; s; $f): _search($r; $f; $_machine) | _raw_($r; s | _copied($_machine); $f);`,
	`def sub($r; s): sub($r; s; null);`,
	`def gsub($r; s): sub($r; s; "g");`,
	`def gsub($r; s; $f): sub($r; s; $f + "g");`,
	// _check_paths_ is not a builtin. It checks all paths that an assignment to f would write, and outputs nothing.
	`def _check_paths_(f): path(f)? | _written($_machine) | empty;`,
}

// checkedDefinitions returns one query for each shadowed builtin, whose last definition replaces that builtin. It
// also returns the options that register the Go functions which these definitions call.
var checkedDefinitions = sync.OnceValues(func() (defs []*gojq.Query, options []gojq.CompilerOption) {
	register := func(name string, f gojqFunc) {
		options = append(options, gojq.WithFunction(name, 1, 3, func(v any, args []any) any {
			return f(args[len(args)-1].(*Machine), v, args[:len(args)-1])
		}))
	}
	for name, f := range internalFuncs {
		register(name, f)
	}
	// These come first, so that the checks see a pattern as it was written.
	texts := []string{`def _raw_(r; s; f): sub(r; s; f); def sub(r; s; f): _raw_(r | _classes($_machine); s; f);`}
	for _, name := range []string{"test", "match", "capture", "scan", "splits", "split"} {
		texts = append(texts, fmt.Sprintf("def _raw_(r; f): %[1]s(r; f); def %[1]s(r; f): _raw_(r | _classes($_machine); f);", name))
		if name != "split" {
			texts = append(texts, fmt.Sprintf("def _raw_(r): %[1]s(r); def %[1]s(r): _raw_(r | _classes($_machine));", name))
		}
	}
	for i, l := range builtinLimits {
		register(fmt.Sprint("_limit", i), l.check)
		for builtin := range strings.FieldsSeq(l.builtins) {
			name, arity, _ := strings.Cut(builtin, "/")
			params := map[string]string{"1": "($a)", "2": "($a; $b)"}[arity]
			args := map[string]string{"1": "$a; ", "2": "$a; $b; "}[arity]
			head := params + ":"
			if name == "setpath" { // Evaluate the last argument first, as gojq does for functions written in Go.
				head = "(a; b): b as $b | a as $a |"
			}
			// Define the builtin to call its check first. A check that computes the result itself returns it in an array, which the
			// jq code below names $own. Otherwise the check returns null, and the original builtin runs.
			texts = append(texts, fmt.Sprintf(
				"def _raw_%[1]s: %[2]s%[1]s; def %[2]s%[3]s _limit%[4]d(%[5]s$_machine) as $own | if $own then $own[0] else _raw_%[6]s end;",
				strings.ReplaceAll(params, "$", ""), name, head, i, args, params))
		}
	}
	for _, text := range append(texts, builtinRedefinitions...) {
		defs = append(defs, mustParse(text+"."))
	}
	return defs, options
})

// rewriteWithLimits returns a copy of q that enforces the limits, and the options for compiling it. Only the
// definitions that q needs, directly or indirectly, are added.
func rewriteWithLimits(q *gojq.Query) (*gojq.Query, []gojq.CompilerOption) {
	q = parenQuery(copySyntax(reflect.ValueOf(q), addLimitCheck).Interface().(*gojq.Query))
	used := map[string]bool{}
	// markUsed records the function that a syntax node refers to. It skips regex searches with constant
	// arguments, which addLimitCheck has already given a check.
	markUsed := func(node any) {
		if f := referenceAsCall(node); f != nil && constantRegexCheck(f) == nil {
			used[nameAndArity(f)] = true
		}
	}
	walkSyntax(q, markUsed)
	defs, options := checkedDefinitions()
	for _, def := range slices.Backward(defs) {
		if last := def.FuncDefs[len(def.FuncDefs)-1]; used[fmt.Sprint(last.Name, "/", len(last.Args))] {
			walkSyntax(def, markUsed)
			q.FuncDefs = slices.Concat(def.FuncDefs, q.FuncDefs)
		}
	}
	return q, slices.Clip(options)
}

// copySyntax deep-copies a syntax tree, and calls rewrite with each new node, children before their parents.
func copySyntax(v reflect.Value, rewrite func(node any)) reflect.Value {
	if v.Kind() != reflect.Slice && v.Kind() != reflect.Pointer || v.IsNil() {
		return v
	}
	if v.Kind() == reflect.Slice {
		items := reflect.MakeSlice(v.Type(), v.Len(), v.Len())
		for i := range v.Len() {
			items.Index(i).Set(copySyntax(v.Index(i), rewrite))
		}
		return items
	}
	node := reflect.New(v.Type().Elem())
	for i := range v.Elem().NumField() {
		node.Elem().Field(i).Set(copySyntax(v.Elem().Field(i), rewrite))
	}
	rewrite(node.Interface())
	return node
}

// addLimitCheck adds a check to a node that is an operator, a constant regex search or a computed index. It also turns a format
// into a call.
func addLimitCheck(node any) {
	switch node := node.(type) {
	case *gojq.Query:
		defs := node.FuncDefs
		node.FuncDefs = nil
		*node = *withOperatorCheck(*node)
		node.FuncDefs = defs
	case *gojq.String:
		for i, part := range node.Queries {
			if part.Term.Str == nil { // an interpolation, as opposed to literal text
				node.Queries[i] = parenQuery(binaryQuery(part, gojq.OpPipe, callQuery(formatFuncName(node.Format))))
			}
		}
		node.Format = ""
	case *gojq.Term:
		if node.Type == gojq.TermTypeFormat {
			*node = gojq.Term{Type: gojq.TermTypeFunc, Func: &gojq.Func{Name: formatFuncName(node.Format)}, SuffixList: node.SuffixList}
		}
		if check := constantRegexCheck(node.Func); check != nil {
			checked := binaryQuery(check, gojq.OpPipe, callQuery(node.Func.Name, node.Func.Args...))
			*node = gojq.Term{Type: gojq.TermTypeQuery, Query: checked, SuffixList: node.SuffixList}
		}
	case *gojq.Index:
		if indexNeedsCheck(node) {
			node.Start = binaryQuery(node.Start, gojq.OpPipe, internalCall("_subscript")) // limits the size of an array used as an index
		}
	}
}

// formatFuncName returns the builtin that implements a format such as @csv. The format "" is plain interpolation. gojq's own
// formats ignore definitions that shadow the builtin, so they would bypass both the checks and the prelude.
func formatFuncName(format string) string {
	switch format {
	case "", "@text":
		return "tostring"
	case "@json":
		return "tojson"
	}
	return "_to" + strings.TrimPrefix(format, "@")
}

// constantRegexCheck returns the check for a call of a regex builtin whose arguments are all constant and have no class
// to convert, and nil for any other call. Running that check before the call is faster than shadowing the builtin.
func constantRegexCheck(f *gojq.Func) *gojq.Query {
	if f == nil || !takesRegex(f) {
		return nil
	}
	flags := ""
	for i, arg := range f.Args {
		text, isConstant := constantString(arg)
		// The check assumes that each group of a match takes bytesPerMatchGroup bytes of memory. A replacement string that is
		// longer than that would make its estimate too low.
		if !isConstant || i > 0 && len(text) > bytesPerMatchGroup {
			return nil
		}
		if converted, _ := pattern.WithUnicodeClasses(text); i == 0 && converted != text {
			return nil
		}
		if i == 2 || i == 1 && !strings.HasSuffix(f.Name, "sub") {
			flags = text
		}
	}
	if slices.Contains([]string{"gsub", "scan", "split", "splits"}, f.Name) {
		flags += "g"
	}
	return internalCall("_search", f.Args[0], stringQuery(&gojq.String{Str: flags}))
}

// indexNeedsCheck reports whether an index may be an array or a large number.
func indexNeedsCheck(x *gojq.Index) bool {
	// bareTerm returns nil unless a query consists of a single term of the given type, here a string literal.
	if x == nil || x.IsSlice || x.Start == nil || bareTerm(x.Start, gojq.TermTypeString) != nil {
		return false
	}
	t := bareTerm(x.Start, gojq.TermTypeNumber)
	return t == nil || len(t.Number) > 2 // An index of up to two digits is harmless.
}

// withOperatorCheck returns q with its outermost operator replaced by a checked version, if it needs one. _compare and
// _order are three-way comparisons, for equality and for ordering. _times, _minus and _over are the operators *, - and /.
func withOperatorCheck(q gojq.Query) *gojq.Query {
	zero := &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeNumber, Number: "0"}}
	switch q.Op {
	case gojq.OpEq, gojq.OpNe:
		if bareTerm(q.Right, gojq.TermTypeNull) == nil {
			return binaryQuery(internalCall("_compare", q.Left, q.Right), q.Op, zero)
		}
	case gojq.OpLt, gojq.OpLe, gojq.OpGt, gojq.OpGe:
		return binaryQuery(internalCall("_order", q.Left, q.Right), q.Op, zero)
	case gojq.OpMul:
		return internalCall("_times", q.Left, q.Right)
	case gojq.OpSub:
		if bareTerm(q.Right, gojq.TermTypeNumber) == nil {
			return internalCall("_minus", q.Left, q.Right)
		}
	case gojq.OpDiv:
		if bareTerm(q.Right, gojq.TermTypeNumber) == nil {
			return internalCall("_over", q.Left, q.Right)
		}
	case gojq.OpUpdateSub, gojq.OpUpdateMul, gojq.OpUpdateDiv:
		// Rewrite "a -= b" as "b as $_operand | a |= . - $_operand", and likewise *= and /=, so that both the arithmetic and
		// the assignment get their checks.
		old := &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeIdentity}}
		update := withOperatorCheck(*binaryQuery(old, compoundOperators[q.Op], callQuery("$_operand")))
		bound := binaryQuery(q.Right, gojq.OpPipe, withAssignmentCheck(binaryQuery(q.Left, gojq.OpModify, update)))
		bound.Patterns = []*gojq.Pattern{{Name: "$_operand"}}
		return parenQuery(bound)
	case gojq.OpAssign, gojq.OpModify, gojq.OpUpdateAdd, gojq.OpUpdateMod, gojq.OpUpdateAlt:
		return withAssignmentCheck(&q)
	}
	return &q
}

// withAssignmentCheck adds a check of the paths that an assignment writes. It omits the check if the syntax shows that
// the paths are short and have small indexes.
func withAssignmentCheck(q *gojq.Query) *gojq.Query {
	// In the common assignment to .[$key], the index alone is the path, so it can be checked as it is evaluated.
	if t := bareTerm(q.Left, gojq.TermTypeIndex); t != nil && indexNeedsCheck(t.Index) {
		t.Index.Start = binaryQuery(t.Index.Start, gojq.OpPipe, internalCall("_written"))
		return q
	}
	// The paths are simple if the left side calls nothing but select, comparisons, and the two functions that stand for
	// .[] and .[]? here. Names that begin with $ are variables.
	isSimple := true
	walkSyntax(q.Left, func(node any) {
		if f, ok := node.(*gojq.Func); ok && f.Name[0] != '$' {
			isSimple = isSimple && slices.Contains([]string{iterateFuncName, tryIterateFuncName, "select", "_compare", "_order", "_condition"}, f.Name)
		}
	})
	if isSimple {
		return q
	}
	return binaryQuery(callQuery("_check_paths_", q.Left), gojq.OpComma, q)
}

func binaryQuery(left *gojq.Query, op gojq.Operator, right *gojq.Query) *gojq.Query {
	return &gojq.Query{Left: left, Op: op, Right: right}
}

func parenQuery(q *gojq.Query) *gojq.Query {
	return &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeQuery, Query: q}}
}

func callQuery(name string, args ...*gojq.Query) *gojq.Query {
	return &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeFunc, Func: &gojq.Func{Name: name, Args: args}}}
}

// internalCall returns a call of one of internalFuncs, with $_machine as the last argument.
func internalCall(name string, args ...*gojq.Query) *gojq.Query {
	return callQuery(name, append(args, callQuery("$_machine"))...)
}
