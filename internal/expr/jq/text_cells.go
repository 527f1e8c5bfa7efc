package jq

// The cells of CSV and of parsed text are strings, whatever they spell. In jq, "false" is true, "95" is greater than "1200" and
// than every number, "9" + "1" is "91", and "2" * 3 is "222". None of that is ever meant for a cell.
//
// This file has the rules by which such a filter fails. Compiled code and gojq apply the same ones, at the three points where a
// value is used: as a condition, as an operand of arithmetic, and in a comparison. gojq_cells.go inserts those calls for gojq.
//
// Taps spell NaN and infinity as strings. A filter of any line fails where jq's rules would give those a wrong result.

import (
	"fmt"
	"slices"
	"strings"

	"github.com/itchyny/gojq"
)

// CheckTextCells makes a Run fail if it breaks one of the rules for cells. Call it before the first Machine.Run.
func (p *Program) CheckTextCells() {
	p.checksCells = true
	for _, s := range p.scripts {
		s.checksCells = true
		s.recompile()
	}
}

// textAsNumberRemedy ends the error for a string that is used as a number.
const textAsNumberRemedy = "list its column under numbers of csv or parse, or convert it with tonumber"

// nonFiniteRemedy ends the error for a NaN or an infinity that is used as a number.
const nonFiniteRemedy = "JSON has NaN and infinity only as text, so select or replace such values first"

// negativeInfinity is the only such string whose order is wrong. As in SQL, NaN and Infinity are greater than every number.
const negativeInfinity = "-Infinity"

// rejectCell makes the current Run fail, if the program checks cells. try cannot catch that.
func (m *Machine) rejectCell(format string, args ...any) {
	if m.program.checksCells && m.textErr == nil {
		m.textErr = fmt.Errorf(format, args...)
	}
}

// rejectNonFinite makes the current Run fail because it has done action with a NaN or an infinity.
func (m *Machine) rejectNonFinite(action, text string) {
	if m.textErr == nil {
		m.textErr = fmt.Errorf("the text %q is %s: %s", text, action, nonFiniteRemedy)
	}
}

// rejectAsNumber is called with a string with which the current Run has done an action that is meant for numbers.
func (m *Machine) rejectAsNumber(action, text string) {
	if text == negativeInfinity {
		m.rejectNonFinite(action, text)
	}
	m.rejectCell("the text %.40q is %s: %s", text, action, textAsNumberRemedy)
}

const (
	actionOrdered    = "compared with a number"
	actionMultiplied = "multiplied"
	actionMisordered = "ordered otherwise than its number"
)

// checkCondition is called with a string that counts as true.
func checkCondition[T string | []byte](m *Machine, text T) {
	if len(text) == len("false") && strings.EqualFold(string(text), "false") {
		m.rejectCell("the text %q is used as a condition, where any text is true: compare it with text, as in .paid == \"true\"", string(text))
	}
}

// isTrue reports whether compiled code takes v for true.
func (m *Machine) isTrue(v Value) bool {
	kind := v.Kind()
	if kind == String {
		checkCondition(m, v.innerText())
	}
	return kind > False
}

// AnyTrue reports whether one of the outputs of the latest Run counts as true, as in select.
func (m *Machine) AnyTrue(outputs []Value) (bool, error) {
	isFound := slices.ContainsFunc(outputs, m.isTrue)
	return isFound, m.textErr
}

// checkComparedWithBoolean is called with a string that is compared with true or false, which no string equals.
func (m *Machine) checkComparedWithBoolean(text string) {
	if strings.EqualFold(text, "true") || strings.EqualFold(text, "false") {
		m.rejectCell("the text %q is compared with a boolean: CSV has only text, so compare it with %[1]q in quotes", text)
	}
}

// mayComputeWithCells reports whether q, whose operator is op or its assignment, needs checkOperands. With text of the filter's
// own, as in "0" + .zip or "-" * 3, the operator is meant for strings.
func mayComputeWithCells(op gojq.Operator, q *gojq.Query) bool {
	return (op == gojq.OpAdd || op == gojq.OpMul || op == gojq.OpDiv) && !isOwnText(q.Left) && !isOwnText(q.Right)
}

// isOwnText reports whether each output of q is a string that the filter has built from a literal.
func isOwnText(q *gojq.Query) bool {
	if q == nil {
		return false
	} else if t := bareTerm(q, gojq.TermTypeQuery); t != nil {
		return isOwnText(t.Query)
	} else if t := bareTerm(q, gojq.TermTypeIf); t != nil {
		mayGiveCell := func(branch *gojq.IfElif) bool { return !isOwnText(branch.Then) }
		return isOwnText(t.If.Then) && isOwnText(t.If.Else) && !slices.ContainsFunc(t.If.Elif, mayGiveCell)
	} else if q.Op == gojq.OpAdd || q.Op == gojq.OpMul {
		return isOwnText(q.Left) || isOwnText(q.Right)
	}
	return bareTerm(q, gojq.TermTypeString) != nil
}

// checkOperands is called with the operands of +, * or /, which join, repeat and split strings. Any other value is empty.
func checkOperands[T string | []byte](m *Machine, op gojq.Operator, l, r T) {
	_, isLeftNumeric := parseNumericText(l)
	_, isRightNumeric := parseNumericText(r)
	switch {
	case op == gojq.OpMul && isLeftNumeric:
		m.rejectAsNumber(actionMultiplied, string(l))
	case op == gojq.OpMul && isRightNumeric:
		m.rejectAsNumber(actionMultiplied, string(r))
	case op == gojq.OpDiv && isLeftNumeric && isRightNumeric:
		m.rejectAsNumber("divided", string(l))
	case isLeftNumeric && isRightNumeric:
		m.rejectCell(`the text %q is added to %q: %s; to join texts, write "\(.a)\(.b)"`, string(l), string(r), textAsNumberRemedy)
	}
}

// withOperandCheck returns apply, the compiled form of op, with checkOperands before it.
func withOperandCheck(op gojq.Operator, apply binaryFunc) binaryFunc {
	textOf := func(v Value) []byte {
		if v.Kind() != String {
			return nil
		}
		return v.innerText()
	}
	return func(m *Machine, l, r Value) Value {
		if m.program.checksCells && (l.Kind() == String || r.Kind() == String) {
			checkOperands(m, op, textOf(l), textOf(r))
		}
		return apply(m, l, r)
	}
}

// checkRepeated is called with a string that is multiplied. One that the filter itself contains is no value of a tap.
func (m *Machine) checkRepeated(text string) {
	isNonFinite := text == "NaN" || text == "Infinity" || text == negativeInfinity
	if isNonFinite && !strings.Contains(m.program.filters[m.currentFilter].text, `"`+text+`"`) {
		m.rejectNonFinite(actionMultiplied, text)
	}
}

// checkOrdered is called with two strings whose order matters, and not just their equality.
func checkOrdered[T string | []byte](m *Machine, l, r T) {
	if textOrderDiffers(l, r) {
		m.rejectAsNumber(actionMisordered, string(l))
		warnIfNumeric(m, l)
	}
}

// checkRanked is called with a string that competes for a minimum or a maximum.
func checkRanked[T string | []byte](m *Machine, text T) {
	if _, isNumeric := parseNumericText(text); isNumeric {
		m.rejectAsNumber("ranked as text", string(text))
	}
}

// CheckRanked returns a remedy unless the string v, an output of the latest Run, may compete for a minimum or a maximum. If it
// may although it looks like a number, that may log a warning.
func (m *Machine) CheckRanked(v Value) (remedy string) {
	if string(v.innerText()) == negativeInfinity {
		return nonFiniteRemedy
	}
	if _, isNumeric := parseNumericText(v.innerText()); isNumeric && m.program.checksCells {
		return textAsNumberRemedy
	}
	m.warnIfNumericValue(v)
	return ""
}

func (m *Machine) checkRankedValue(v Value) {
	if m.program.checksCells && !v.isAbsent() && v.Kind() == String {
		checkRanked(m, v.innerText())
	}
}
