package jq

// CSV and parsed text have no types. This file finds the fields of a line that a filter visibly uses as numbers, so that the plan
// can have them read as such. It only follows the line itself, through select and assignments. A use that it misses fails when
// the filter runs: see Program.CheckTextCells.

import (
	"slices"

	"github.com/itchyny/gojq"
)

// NumberUse describes how filters use the top-level fields of a line.
type NumberUse struct {
	Numbers []string // the fields that are compared with a number, or are operands of arithmetic
	Texts   []string // the fields that are compared with a string
	// KeepsFields is set if the outputs have the fields of the line, apart from those in Replaced.
	KeepsFields bool
	Replaced    []string
}

// Add records how another filter uses the line, and returns whether that filter keeps its fields. isNumber means that the filter's
// output is itself used as a number.
func (u *NumberUse) Add(filter string, isNumber bool) (keepsFields bool) {
	q, err := gojq.Parse(filter)
	if err != nil || len(filter) > maxFilterBytes {
		return false
	}
	if isNumber {
		u.record(&u.Numbers, q)
	}
	return u.visitQuery(q)
}

// AddKey records that the output of a filter is matched with keys that may be strings.
func (u *NumberUse) AddKey(filter string) {
	if q, err := gojq.Parse(filter); err == nil {
		u.record(&u.Texts, q)
	}
}

// record adds the field that q is, if it is one, to list.
func (u *NumberUse) record(list *[]string, q *gojq.Query) {
	if name, isField := topLevelField(q); isField && !slices.Contains(u.Replaced, name) {
		*list = append(*list, name)
	}
}

// topLevelField returns the name in an expression such as .amount.
func topLevelField(q *gojq.Query) (name string, isField bool) {
	if t := bareTerm(q, gojq.TermTypeQuery); t != nil {
		return topLevelField(t.Query)
	}
	if t := bareTerm(q, gojq.TermTypeIndex); t != nil {
		return constantName(t.Index)
	}
	return "", false
}

// isNumeric reports whether q is a number, or arithmetic that gives one.
func isNumeric(q *gojq.Query) bool {
	if t := bareTerm(q, gojq.TermTypeQuery); t != nil {
		return isNumeric(t.Query)
	}
	switch q.Op {
	case gojq.OpAdd, gojq.OpSub:
		return isNumeric(q.Left) || isNumeric(q.Right)
	case gojq.OpMul, gojq.OpDiv, gojq.OpMod:
		return isFieldOrNumeric(q.Left) && isFieldOrNumeric(q.Right)
	}
	return bareTerm(q, gojq.TermTypeNumber) != nil || bareTerm(q, gojq.TermTypeUnary) != nil
}

func isFieldOrNumeric(q *gojq.Query) bool {
	_, isField := topLevelField(q)
	return isField || isNumeric(q)
}

// visitQuery visits an expression whose input is the line, and reports whether its outputs have the line's fields.
func (u *NumberUse) visitQuery(q *gojq.Query) (keepsFields bool) {
	switch {
	case q == nil || len(q.FuncDefs) > 0: // A definition may replace select.
		return false
	case q.Term != nil:
		return u.visitTerm(q.Term) && len(q.Term.SuffixList) == 0
	}
	switch q.Op {
	case gojq.OpPipe: // In "LEFT as $x | RIGHT", both sides get the line.
		return (u.visitQuery(q.Left) || len(q.Patterns) > 0) && u.visitQuery(q.Right)
	case gojq.OpAssign, gojq.OpModify:
		if q.Op == gojq.OpAssign {
			u.visitQuery(q.Right)
		}
		name, isField := topLevelField(q.Left)
		u.Replaced = append(u.Replaced, name)
		return isField
	}
	u.recordOperand(q.Op, q.Left, q.Right)
	u.recordOperand(q.Op, q.Right, q.Left)
	leftKeepsFields := u.visitQuery(q.Left)
	u.visitQuery(q.Right)
	added := bareTerm(q.Right, gojq.TermTypeObject)
	if q.Op != gojq.OpAdd || !leftKeepsFields || added == nil {
		return false
	}
	for _, kv := range added.Object.KeyVals {
		name, isConstant := constantKey(kv)
		if !isConstant {
			return false
		}
		u.Replaced = append(u.Replaced, name)
	}
	return true
}

// recordOperand records what an operator and its other operand show about the type of operand.
func (u *NumberUse) recordOperand(op gojq.Operator, operand, other *gojq.Query) {
	switch op {
	case gojq.OpEq, gojq.OpNe, gojq.OpLt, gojq.OpLe, gojq.OpGt, gojq.OpGe, gojq.OpAdd:
		if isNumeric(other) {
			u.record(&u.Numbers, operand)
		} else if bareTerm(other, gojq.TermTypeString) != nil {
			u.record(&u.Texts, operand)
		}
	case gojq.OpSub, gojq.OpMul, gojq.OpDiv, gojq.OpMod:
		if isFieldOrNumeric(other) {
			u.record(&u.Numbers, operand)
		}
	}
}

func (u *NumberUse) visitTerm(t *gojq.Term) (keepsFields bool) {
	var operands []*gojq.Query
	switch t.Type {
	case gojq.TermTypeIdentity:
		return true
	case gojq.TermTypeQuery:
		return u.visitQuery(t.Query)
	case gojq.TermTypeFunc:
		if keepsFields = t.Func.Name == "select"; keepsFields {
			operands = t.Func.Args
		}
	case gojq.TermTypeArray:
		operands = append(operands, t.Array.Query)
	case gojq.TermTypeString:
		operands = t.Str.Queries
	case gojq.TermTypeObject:
		for _, kv := range t.Object.KeyVals {
			operands = append(operands, kv.Val)
		}
	case gojq.TermTypeIf:
		operands = append(operands, t.If.Cond, t.If.Then, t.If.Else)
		for _, branch := range t.If.Elif {
			operands = append(operands, branch.Cond, branch.Then)
		}
	}
	for _, q := range operands {
		u.visitQuery(q)
	}
	return keepsFields
}
