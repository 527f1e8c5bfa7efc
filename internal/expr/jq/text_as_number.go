package jq

// In jq, every string is greater than every number, "95" is greater than "1200", and "2" * 3 is "222". For a line that was made
// from CSV or other text, none of that is ever meant. This file makes such a filter fail.
//
// Taps spell NaN and infinity as strings. A filter of any line fails where jq's rules would give those a wrong result.

import (
	"fmt"
	"strings"
)

// RejectTextAsNumber makes a Run fail if it orders a string against a number, or compares "true" or "false" with a boolean. So it does
// if it multiplies, adds or ranks strings that look like numbers, or orders them otherwise than their numbers.
// Call it before the first Machine.Run.
func (p *Program) RejectTextAsNumber() { p.rejectsTextAsNumber = true }

// textAsNumberRemedy ends the error for a string that is used as a number.
const textAsNumberRemedy = "list its column under numbers of csv or parse, or convert it with tonumber"

// nonFiniteRemedy ends the error for a NaN or an infinity that is used as a number.
const nonFiniteRemedy = "JSON has NaN and infinity only as text, so select or replace such values first"

// negativeInfinity is the only such string whose order is wrong. As in SQL, NaN and Infinity are greater than every number.
const negativeInfinity = "-Infinity"

func isNonFiniteText(text string) bool {
	return text == "NaN" || text == "Infinity" || text == negativeInfinity
}

// rejectText makes the current Run fail because it has done action with text, if the program rejects that. try cannot catch it.
func (m *Machine) rejectText(action, text string) {
	switch {
	case m.textAsNumberErr != nil:
	case text == negativeInfinity, action == actionMultiplied && isNonFiniteText(text):
		m.textAsNumberErr = fmt.Errorf("the text %q is %s: %s", text, action, nonFiniteRemedy)
	case m.program.rejectsTextAsNumber:
		m.textAsNumberErr = fmt.Errorf("the text %.40q is %s: %s", text, action, textAsNumberRemedy)
	}
}

const (
	actionOrdered    = "compared with a number"
	actionMultiplied = "multiplied"
	actionMisordered = "ordered otherwise than its number"
)

// checkAdded is called with two strings that are concatenated. One that the filter itself contains is a prefix, as in "0" + .zip.
func checkAdded[T string | []byte](m *Machine, l, r T) {
	isNumericField := func(text T) bool {
		_, isNumeric := parseNumericText(text)
		return isNumeric && !strings.Contains(m.program.filters[m.currentFilter].text, `"`+string(text)+`"`)
	}
	if m.program.rejectsTextAsNumber && m.textAsNumberErr == nil && isNumericField(l) && isNumericField(r) {
		m.textAsNumberErr = fmt.Errorf(`the text %q is added to %q: %s; to join texts, write "\(.a)\(.b)"`, l, r, textAsNumberRemedy)
	}
}

// gojqAddTexts is the check of the operator + for the interpreter.
func gojqAddTexts(m *Machine, v any, args []any) any {
	l, leftIsText := v.(string)
	if r, rightIsText := args[0].(string); leftIsText && rightIsText {
		checkAdded(m, l, r)
	}
	return nil
}

// checkComparedWithBoolean is called with a string that is compared with true or false, which no string equals.
func (m *Machine) checkComparedWithBoolean(text string) {
	isBoolean := strings.EqualFold(text, "true") || strings.EqualFold(text, "false")
	if m.program.rejectsTextAsNumber && m.textAsNumberErr == nil && isBoolean {
		m.textAsNumberErr = fmt.Errorf("the text %q is compared with a boolean: CSV has only text, so compare it with %[1]q in quotes", text)
	}
}

// checkRepeated is called with a string that is multiplied. One that the filter itself contains is padding, as in "0" * 3.
func (m *Machine) checkRepeated(text string) {
	_, isNumeric := parseNumericText(text)
	if (isNumeric || isNonFiniteText(text)) && !strings.Contains(m.program.filters[m.currentFilter].text, `"`+text+`"`) {
		m.rejectText(actionMultiplied, text)
	}
}

// checkRanked is called with a string that competes for a minimum or a maximum.
func checkRanked[T string | []byte](m *Machine, text T) {
	if _, isNumeric := parseNumericText(text); isNumeric {
		m.rejectText("ranked as text", string(text))
	}
}

// CheckRanked returns a remedy unless the string v, an output of the latest Run, may compete for a minimum or a maximum. If it
// may although it looks like a number, that may log a warning.
func (m *Machine) CheckRanked(v Value) (remedy string) {
	if string(v.innerText()) == negativeInfinity {
		return nonFiniteRemedy
	}
	if _, isNumeric := parseNumericText(v.innerText()); isNumeric && m.program.rejectsTextAsNumber {
		return textAsNumberRemedy
	}
	m.warnIfNumericValue(v)
	return ""
}

func (m *Machine) checkRankedValue(v Value) {
	if m.program.rejectsTextAsNumber && !v.isAbsent() && v.Kind() == String {
		checkRanked(m, v.innerText())
	}
}
