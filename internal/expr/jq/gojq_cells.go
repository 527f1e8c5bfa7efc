package jq

// This file makes gojq apply the rules of text_cells.go to conditions and arithmetic. Comparisons are replaced in every filter, in
// gojq_compare.go. Only a Program that checks cells pays for these calls.

import (
	"reflect"
	"slices"
	"strconv"
	"sync"

	"github.com/itchyny/gojq"
)

// cellDefinitions redefines the builtins that take a condition, add, or order by themselves. gojq's own definitions are not
// rewritten, so they would bypass the checks. Review the list whenever gojq is upgraded.
const cellDefinitions = `
	def _true_(f): f | _condition($_machine);
	def _raw_: not;                  def not: _true_(.) | _raw_;
	def _raw_(f): select(f);         def select(f): _raw_(_true_(f));
	def _raw_(f): paths(f);          def paths(f): _raw_(_true_(f));
	def _raw_(f; c): recurse(f; c);  def recurse(f; c): _raw_(f; _true_(c));
	def _raw_(c; f): while(c; f);    def while(c; f): _raw_(_true_(c); f);
	def _raw_(c; f): until(c; f);    def until(c; f): _raw_(_true_(c); f);
	def _raw_(g; c): any(g; c);      def any(g; c): _raw_(g; _true_(c)); def any(c): any(.[]; c); def any: any(.);
	def _raw_(g; c): all(g; c);      def all(g; c): _raw_(g; _true_(c)); def all(c): all(.[]; c); def all: all(.);
	def _raw_: add;                  def add: _items_ | _summands($_machine) | _raw_; def add(f): [f] | add;
	def _raw_(x): bsearch(x);        def bsearch($x): (.[]? | . < $x | empty), _raw_($x);
	def abs: if . < 0 then -. else . end;
	.`

var parsedCellDefinitions = sync.OnceValue(func() []*gojq.FuncDef { return mustParse(cellDefinitions).FuncDefs })

// withCellChecks returns a copy of q that calls checkCondition and checkOperands.
func withCellChecks(q *gojq.Query) *gojq.Query {
	q = parenQuery(copySyntax(reflect.ValueOf(q), addCellCheck).Interface().(*gojq.Query))
	q.FuncDefs = slices.Clip(parsedCellDefinitions())
	return q
}

// addCellCheck rewrites one node of a syntax tree.
func addCellCheck(node any) {
	checked := func(condition *gojq.Query) *gojq.Query {
		return parenQuery(binaryQuery(parenQuery(condition), gojq.OpPipe, internalCall("_condition")))
	}
	switch node := node.(type) {
	case *gojq.If:
		node.Cond = checked(node.Cond)
	case *gojq.IfElif:
		node.Cond = checked(node.Cond)
	case *gojq.Query:
		switch node.Op {
		case gojq.OpAnd, gojq.OpOr:
			node.Left, node.Right = checked(node.Left), checked(node.Right)
		case gojq.OpAlt, gojq.OpUpdateAlt:
			node.Left = checked(node.Left)
		default:
			addOperandCheck(node)
		}
	}
}

// addOperandCheck rewrites "l + r" as "r as $_right | l | CHECK + $_right", and "l += r" likewise with |= for the last pipe.
func addOperandCheck(q *gojq.Query) {
	op, isUpdate := compoundOperators[q.Op]
	apply := gojq.OpModify
	if !isUpdate {
		op, apply = q.Op, gojq.OpPipe
	}
	if !mayComputeWithCells(op, q) {
		return
	}
	opCode := &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeNumber, Number: strconv.Itoa(int(op))}}
	result := binaryQuery(internalCall("_operands", opCode, callQuery("$_right")), op, callQuery("$_right"))
	bound := binaryQuery(q.Right, gojq.OpPipe, binaryQuery(q.Left, apply, result))
	bound.Patterns = []*gojq.Pattern{{Name: "$_right"}}
	*q = gojq.Query{FuncDefs: q.FuncDefs, Term: parenQuery(bound).Term}
}

// gojqCheckCondition implements _condition.
func gojqCheckCondition(m *Machine, v any, _ []any) any {
	text, _ := v.(string)
	checkCondition(m, text)
	return v
}

// gojqCheckOperands implements _operands. Its input is the left operand, and its arguments are the operator and the right one.
func gojqCheckOperands(m *Machine, v any, args []any) any {
	op, _ := gojq.ToFloat64(args[0])
	l, _ := v.(string)
	r, _ := args[1].(string)
	checkOperands(m, gojq.Operator(op), l, r)
	return v
}

// gojqCheckSummands implements _summands, which checks the input of add.
func gojqCheckSummands(m *Machine, v any, _ []any) any {
	items, _ := v.([]any)
	var total string
	for _, item := range items {
		if text, isText := item.(string); isText && len(total) <= maxNumericTextBytes {
			checkOperands(m, gojq.OpAdd, total, text)
			total += text
		}
	}
	return v
}
