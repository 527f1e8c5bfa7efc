package jq

// In jq, every string is greater than every number, and "95" is greater than "1200". A filter such as .status >= 500
// therefore gives wrong results without any error if the field holds a string. This file logs a warning when a filter
// compares a string that looks like a number.
//
// A Program is a set of compiled filters. A Machine evaluates them, and each call of Machine.Run applies one filter to
// the current line, which is a JSON document.

import (
	"cmp"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
)

const (
	// maxNumericTextBytes is the length of the longest string that is considered to look like a number.
	maxNumericTextBytes = 40
	// The warning names the field that the string came from, and finding that field is costly. A Machine therefore searches
	// only for its first initialTextSamples numeric strings, and then for one in every textSampleInterval. The interval is
	// prime, so that the samples do not always fall on the same one of a filter's comparisons.
	initialTextSamples, textSampleInterval = 32, 1009
	// maxWarnedFields is the approximate limit on the number of fields that a Program warns about.
	maxWarnedFields = 32
)

// A warningLog logs the warnings of a Program, and ensures that each field is reported only once.
type warningLog struct {
	log *slog.Logger // nil disables warnings

	mu           sync.Mutex
	warnedFields []string // protected by mu
}

// SetWarningLogger sets the logger for warnings about strings that look like numbers, and about POSIX classes in
// regular expressions. Call it before the first Machine.Run.
func (p *Program) SetWarningLogger(log *slog.Logger) { p.warnings.log = log }

// parseNumericText returns the number that text looks like, if any. Most other text, including dates, is rejected
// within its first few bytes.
func parseNumericText[T string | []byte](text T) (float64, bool) {
	if len(text) == 0 || len(text) > maxNumericTextBytes {
		return 0, false
	}
	points := 0
	for i := range len(text) {
		switch c := text[i]; {
		case '0' <= c && c <= '9', c == ' ', c|0x20 == 'e' && i > 0:
		case c == '.' && points == 0:
			points++
		case (c == '-' || c == '+') && (i == 0 || text[i-1] == ' ' || text[i-1]|0x20 == 'e'):
		default:
			return 0, false
		}
	}
	f, err := strconv.ParseFloat(strings.TrimSpace(string(text)), 64)
	return f, err == nil
}

// textOrderDiffers reports whether l and r both look like numbers, and sort differently as text than as numbers.
func textOrderDiffers[T string | []byte](l, r T) bool {
	y, ok := parseNumericText(r)
	if !ok {
		return false
	}
	x, ok := parseNumericText(l)
	return ok && x != y && x < y != (string(l) < string(r))
}

// compareForOrder compares two values in jq's sort order, for callers that need the order and not just equality. It
// also warns about strings whose order differs from their numeric order, and sets the flag that OrderedMixedTypes returns.
func (m *Machine) compareForOrder(l, r Value) int {
	switch left, right := l.Kind(), r.Kind(); {
	case left != right:
		m.orderedMixedTypes = m.orderedMixedTypes || left == Number || right == Number
		if left == String && right == Number {
			m.rejectAsNumber(actionOrdered, string(l.innerText()))
		} else if left == Number && right == String {
			m.rejectAsNumber(actionOrdered, string(r.innerText()))
		}
	case left == String:
		checkOrdered(m, l.innerText(), r.innerText()) // innerText is a string without its quotes.
	case left == Array && m.program.checksCells:
		return m.compareArrays(l, r, (*Machine).compareSortKeys)
	case left == Object && m.program.checksCells:
		return m.compareObjects(l, r, (*Machine).compareSortKeys)
	}
	return m.compare(l, r)
}

// OrderedMixedTypes reports whether the latest Run ordered a number against a value of another type. The result of
// such a comparison depends only on the types.
func (m *Machine) OrderedMixedTypes() bool { return m.orderedMixedTypes }

// warnIfNumericValue may log a warning if the string v, which is used where a number is expected, looks like one.
func (m *Machine) warnIfNumericValue(v Value) { warnIfNumeric(m, v.innerText()) }

func warnIfNumeric[T string | []byte](m *Machine, text T) {
	if _, ok := parseNumericText(text); !ok || m.program.warnings.log == nil || m.textErr != nil {
		return
	}
	m.numericTextCount++
	// After the first samples, skip long lines, because finding the field decodes the entire line. The constant
	// maxFilterBytes (64 KiB) is reused here as the length of a long line.
	if m.numericTextCount <= initialTextSamples || m.numericTextCount%textSampleInterval == 0 && len(m.document.text) <= maxFilterBytes {
		m.logNumericText(string(text))
	}
}

// logNumericText logs the warning for text. Values do not carry their paths, since that would slow down every line.
// It therefore searches the line for fields that hold text and that the filter mentions. If there are none, the
// warning names the filter.
func (m *Machine) logNumericText(text string) {
	filterText := m.program.filters[m.currentFilter].text
	var fields []string
	var search func(v any, name string)
	search = func(v any, name string) {
		if v == text && name != "" && !slices.Contains(fields, name) {
			fields = append(fields, name)
		}
		// Visit each item of an array, whose memberName is "", or each member of an object.
		forEachDecoded(v, func(memberName string, item any) {
			// A member whose name the filter does not mention is reported under the name of an enclosing member. A mention is either
			// a word of the filter's text, all of which are keys of firstWordIndex, or a quoted string.
			if _, isMentioned := m.program.filters[m.currentFilter].fallback.hints.firstWordIndex[memberName]; !isMentioned &&
				!strings.Contains(filterText, `"`+memberName+`"`) {
				memberName = ""
			}
			search(item, cmp.Or(memberName, name))
		})
	}
	search(decode(m.document), "")
	slices.Sort(fields)
	key := "field"
	if len(fields) == 0 {
		key = "filter"
		fields = []string{toShortLine(filterText)}
	}
	if w := &m.program.warnings; w.markWarned(fields) {
		w.log.Warn("text that looks like a number is compared as text", key, strings.Join(fields, " or "), "text", text,
			"remedy", "convert it with tonumber, or list it under numbers of parse or csv")
	}
}

// markWarned records a warning about fields, and reports whether to log it. It returns false if one of the fields
// has been reported before, or if maxWarnedFields is reached.
func (w *warningLog) markWarned(fields []string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.warnedFields) >= maxWarnedFields || slices.ContainsFunc(fields, func(name string) bool { return slices.Contains(w.warnedFields, name) }) {
		return false
	}
	w.warnedFields = append(w.warnedFields, fields...)
	return true
}
