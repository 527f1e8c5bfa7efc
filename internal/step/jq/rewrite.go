package jq

// gojq cannot be stopped within a builtin or an operator. This file puts the limits of limits.go in front of the costly ones.

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/itchyny/gojq"
)

// derived defines builtins by others that have limits, since gojq's own definitions do not see the replacements. Each comes after those
// that it calls. A definition of _raw_ keeps gojq's builtin within reach.
var derived = []string{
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
	`def IN(s): any(_compare(s; .; $_machine) == 0; .);`,
	`def IN(s; t): any(_compare(s; t; $_machine) == 0; .);`,
	`def _raw_(f): INDEX(f); def INDEX(f): _items_ | _raw_(f | _sized($_machine));`,
	`def _raw_(s; f): INDEX(s; f); def INDEX(s; f): _raw_(s; f | _sized($_machine));`,
	`def _raw_(f): pick(f); def pick(f): (path(f) | _written($_machine) | empty), _raw_(f);`,
	`def _raw_(f): fromstream(f); def fromstream(f): _raw_(f | (.[0]? | _written($_machine) | empty), .);`,
	// The replacements are copied, so that the guard sees their memory before gojq joins them.
	`def _raw_(r; s; f): sub(r; s; f); def sub($r; s; $f): _search($r; $f; $_machine) | _raw_($r; s | _copied($_machine); $f);`,
	`def sub($r; s): sub($r; s; null);`,
	`def gsub($r; s): sub($r; s; "g");`,
	`def gsub($r; s; $f): sub($r; s; $f + "g");`,
	`def _check_paths_(f): path(f)? | _written($_machine) | empty;`,
}

// replacements returns the definitions for each builtin with a limit, and the Go functions that they call.
var replacements = sync.OnceValues(func() (all []*gojq.Query, options []gojq.CompilerOption) {
	export := func(name string, f native) {
		options = append(options, gojq.WithFunction(name, 1, 3, func(v any, args []any) any {
			return f(args[len(args)-1].(*Machine), v, args[:len(args)-1])
		}))
	}
	for name, f := range helpers {
		export(name, f)
	}
	var texts []string
	for i, l := range limits {
		export(fmt.Sprint("_limit", i), l.check)
		for builtin := range strings.FieldsSeq(l.builtins) {
			name, arity, _ := strings.Cut(builtin, "/")
			params := map[string]string{"1": "($a)", "2": "($a; $b)"}[arity]
			args := map[string]string{"1": "$a; ", "2": "$a; $b; "}[arity]
			head := params + ":"
			if name == "setpath" { // As with all of gojq's Go functions, its last argument runs first.
				head = "(a; b): b as $b | a as $a |"
			}
			texts = append(texts, fmt.Sprintf(
				"def _raw_%[1]s: %[2]s%[1]s; def %[2]s%[3]s _limit%[4]d(%[5]s$_machine) as $own | if $own then $own[0] else _raw_%[6]s end;",
				strings.ReplaceAll(params, "$", ""), name, head, i, args, params))
		}
	}
	for _, text := range append(texts, derived...) {
		q, err := gojq.Parse(text + ".")
		if err != nil {
			panic(err)
		}
		all = append(all, q)
	}
	return all, options
})

// limited returns a copy of q that obeys the limits, with only the definitions that it needs.
func limited(q *gojq.Query) (*gojq.Query, []gojq.CompilerOption) {
	q = parenthesized(rewritten(reflect.ValueOf(q)).Interface().(*gojq.Query))
	used := map[string]bool{}
	note := func(node any) {
		if f := use(node); f != nil && constantSearch(f) == nil {
			used[strings.Replace(signature(f), "@", "_to", 1)] = true // gojq calls _tocsv for @csv.
		}
	}
	walk(q, note)
	all, options := replacements()
	for _, r := range slices.Backward(all) {
		if last := r.FuncDefs[len(r.FuncDefs)-1]; used[fmt.Sprint(last.Name, "/", len(last.Args))] {
			walk(r, note)
			q.FuncDefs = slices.Concat(r.FuncDefs, q.FuncDefs)
		}
	}
	return q, slices.Clip(options)
}

// rewritten copies a syntax tree, and replaces its operators and computed indices, children first.
func rewritten(v reflect.Value) reflect.Value {
	if v.Kind() != reflect.Slice && v.Kind() != reflect.Pointer || v.IsNil() {
		return v
	}
	if v.Kind() == reflect.Slice {
		items := reflect.MakeSlice(v.Type(), v.Len(), v.Len())
		for i := range v.Len() {
			items.Index(i).Set(rewritten(v.Index(i)))
		}
		return items
	}
	node := reflect.New(v.Type().Elem())
	for i := range v.Elem().NumField() {
		node.Elem().Field(i).Set(rewritten(v.Elem().Field(i)))
	}
	switch node := node.Interface().(type) {
	case *gojq.Query:
		defs := node.FuncDefs
		node.FuncDefs = nil
		*node = *limitOperator(*node)
		node.FuncDefs = defs
	case *gojq.Term:
		if check := constantSearch(node.Func); check != nil {
			checked := infix(check, gojq.OpPipe, calling(node.Func.Name, node.Func.Args...))
			*node = gojq.Term{Type: gojq.TermTypeQuery, Query: checked, SuffixList: node.SuffixList}
		}
	case *gojq.Index:
		if isComputed(node) {
			node.Start = infix(node.Start, gojq.OpPipe, helper("_subscript"))
		}
	}
	return node
}

// constantSearch returns the check of a search whose arguments are constants, or else nil. It is faster than a replaced definition.
func constantSearch(f *gojq.Func) *gojq.Query {
	if f == nil || !takesPattern(f) {
		return nil
	}
	flags := ""
	for i, arg := range f.Args {
		text, constant := constantString(arg)
		if !constant || i > 0 && len(text) > matchBytes {
			return nil
		}
		if i == 2 || i == 1 && !strings.HasSuffix(f.Name, "sub") {
			flags = text
		}
	}
	if slices.Contains([]string{"gsub", "scan", "split", "splits"}, f.Name) {
		flags += "g"
	}
	return helper("_search", f.Args[0], stringQuery(&gojq.String{Str: flags}))
}

// isComputed reports whether an index may be an array or a large number.
func isComputed(x *gojq.Index) bool {
	if x == nil || x.IsSlice || x.Start == nil || bare(x.Start, gojq.TermTypeString) != nil {
		return false
	}
	t := bare(x.Start, gojq.TermTypeNumber)
	return t == nil || len(t.Number) > 2
}

func limitOperator(q gojq.Query) *gojq.Query {
	zero := &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeNumber, Number: "0"}}
	switch q.Op {
	case gojq.OpEq, gojq.OpNe:
		if bare(q.Right, gojq.TermTypeNull) == nil {
			return infix(helper("_compare", q.Left, q.Right), q.Op, zero)
		}
	case gojq.OpLt, gojq.OpLe, gojq.OpGt, gojq.OpGe:
		return infix(helper("_order", q.Left, q.Right), q.Op, zero)
	case gojq.OpMul:
		return helper("_times", q.Left, q.Right)
	case gojq.OpSub:
		if bare(q.Right, gojq.TermTypeNumber) == nil {
			return helper("_minus", q.Left, q.Right)
		}
	case gojq.OpDiv:
		if bare(q.Right, gojq.TermTypeNumber) == nil {
			return helper("_over", q.Left, q.Right)
		}
	case gojq.OpUpdateSub, gojq.OpUpdateMul, gojq.OpUpdateDiv:
		old := &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeIdentity}}
		update := limitOperator(*infix(old, updates[q.Op], calling("$_operand")))
		bound := infix(q.Right, gojq.OpPipe, limitAssignment(infix(q.Left, gojq.OpModify, update)))
		bound.Patterns = []*gojq.Pattern{{Name: "$_operand"}}
		return parenthesized(bound)
	case gojq.OpAssign, gojq.OpModify, gojq.OpUpdateAdd, gojq.OpUpdateMod, gojq.OpUpdateAlt:
		return limitAssignment(&q)
	}
	return &q
}

// limitAssignment checks the paths of an assignment before it runs, unless its text shows that they are short and have small indices.
func limitAssignment(q *gojq.Query) *gojq.Query {
	if t := bare(q.Left, gojq.TermTypeIndex); t != nil && isComputed(t.Index) { // The usual .[$key] is checked in passing.
		t.Index.Start = infix(t.Index.Start, gojq.OpPipe, helper("_written"))
		return q
	}
	plain := true
	walk(q.Left, func(node any) {
		if f, ok := node.(*gojq.Func); ok && f.Name[0] != '$' {
			plain = plain && slices.Contains([]string{eachName, eachOrNoneName, "select", "_compare", "_order"}, f.Name)
		}
	})
	if plain {
		return q
	}
	return infix(calling("_check_paths_", q.Left), gojq.OpComma, q)
}

func infix(left *gojq.Query, op gojq.Operator, right *gojq.Query) *gojq.Query {
	return &gojq.Query{Left: left, Op: op, Right: right}
}

func parenthesized(q *gojq.Query) *gojq.Query {
	return &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeQuery, Query: q}}
}

func calling(name string, args ...*gojq.Query) *gojq.Query {
	return &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeFunc, Func: &gojq.Func{Name: name, Args: args}}}
}

// helper calls one of helpers.
func helper(name string, args ...*gojq.Query) *gojq.Query {
	return calling(name, append(args, calling("$_machine"))...)
}
