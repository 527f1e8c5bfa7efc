package jq

// In jq, every string is greater than every number, "95" is greater than "1200", and "2" * 3 is "222". For a line that was made
// from CSV or other text, none of that is ever meant. This file makes such a filter fail.

import (
	"fmt"
	"strings"
)

// RejectTextAsNumber makes a Run fail if it orders a string against a number, multiplies a string that looks like a number, or
// takes the least or the greatest of such strings. Call it before the first Machine.Run.
func (p *Program) RejectTextAsNumber() { p.rejectsTextAsNumber = true }

// TextAsNumberRemedy ends the error for a string that is used as a number.
const TextAsNumberRemedy = "list its column under numbers of csv or parse, or convert it with tonumber"

// rejectText makes the current Run fail because it has done action with text, if the program rejects that. try cannot catch it.
func (m *Machine) rejectText(action, text string) {
	if m.program.rejectsTextAsNumber && m.textAsNumberErr == nil {
		m.textAsNumberErr = fmt.Errorf("the text %.40q is %s: %s", text, action, TextAsNumberRemedy)
	}
}

const actionOrdered = "compared with a number"

// checkRepeated is called with a string that is multiplied. One that the filter itself contains is padding, as in "0" * 3.
func (m *Machine) checkRepeated(text string) {
	if _, isNumeric := parseNumericText(text); isNumeric && !strings.Contains(m.program.filters[m.currentFilter].text, `"`+text+`"`) {
		m.rejectText("multiplied", text)
	}
}

// checkRanked is called with a string that competes for a minimum or a maximum.
func checkRanked[T string | []byte](m *Machine, text T) {
	if _, isNumeric := parseNumericText(text); isNumeric {
		m.rejectText("ranked as text", string(text))
	}
}

// CheckRanked reports whether the string v, an output of the latest Run, may compete for a minimum or a maximum. If it may
// although it looks like a number, that may log a warning.
func (m *Machine) CheckRanked(v Value) bool {
	if _, isNumeric := parseNumericText(v.innerText()); isNumeric && m.program.rejectsTextAsNumber {
		return false
	}
	m.warnIfNumericValue(v)
	return true
}

func (m *Machine) checkRankedValue(v Value) {
	if m.program.rejectsTextAsNumber && !v.isAbsent() && v.Kind() == String {
		checkRanked(m, v.innerText())
	}
}
