package jq

// In jq any text is greater than any number, and "95" is greater than "1200". This file warns where that meets text that looks like a number.

import (
	"cmp"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
)

const (
	// numeralBytesMax is the length of the longest text that may look like a number.
	numeralBytesMax = 40
	// A Machine searches the line for the field of its first textsFirst texts, and then for one in textsEvery. That is a prime, so
	// that each comparison of a filter has its turn.
	textsFirst, textsEvery = 32, 1009
	// warnedMax is about how many fields a Program warns of.
	warnedMax = 32
)

// warner warns once of each field.
type warner struct {
	log *slog.Logger // nil: nobody is warned

	warnedOfClass atomic.Bool

	mu     sync.Mutex
	warned []string
}

// WarnTo names the log for warnings of text that looks like a number, and of POSIX classes. Call it before the first Run.
func (p *Program) WarnTo(log *slog.Logger) { p.warner.log = log }

// numeric returns the number that a text looks like. Most other text, dates too, fails within its first bytes.
func numeric[T string | []byte](text T) (float64, bool) {
	if len(text) == 0 || len(text) > numeralBytesMax {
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

// misordered reports whether two texts look like numbers, and these have the other order.
func misordered[T string | []byte](l, r T) bool {
	y, ok := numeric(r)
	if !ok {
		return false
	}
	x, ok := numeric(l)
	return ok && x != y && x < y != (string(l) < string(r))
}

// order is compare where more than equality counts.
func (m *Machine) order(l, r Value) int {
	switch left, right := l.Kind(), r.Kind(); {
	case left != right:
		m.mixed = m.mixed || left == Number || right == Number
	case left == String && misordered(l.inner(), r.inner()):
		m.WarnIfNumeric(l)
	}
	return m.compare(l, r)
}

// OrderedMixedTypes reports whether the last Run has ordered a number and a value of another type, where only the types decide.
func (m *Machine) OrderedMixedTypes() bool { return m.mixed }

// WarnIfNumeric warns if a string of the last Run, which is used as if it were a number, looks like one.
func (m *Machine) WarnIfNumeric(v Value) { warnIfNumeric(m, v.inner()) }

func warnIfNumeric[T string | []byte](m *Machine, text T) {
	if _, ok := numeric(text); !ok || m.program.warner.log == nil {
		return
	}
	m.texts++
	if m.texts <= textsFirst || m.texts%textsEvery == 0 && len(m.document.text) <= filterBytesMax {
		m.warnOf(string(text))
	}
}

// warnOf names the fields that have a text and that the filter mentions, or else the filter. Values do not carry their paths, so that
// other lines pay nothing.
func (m *Machine) warnOf(text string) {
	source := m.program.filters[m.running].text
	var fields []string
	var search func(v any, name string)
	search = func(v any, name string) {
		if v == text && name != "" && !slices.Contains(fields, name) {
			fields = append(fields, name)
		}
		eachItem(v, func(inner string, item any) {
			if _, word := m.program.filters[m.running].whole.hints.words[inner]; !word && !strings.Contains(source, `"`+inner+`"`) {
				inner = ""
			}
			search(item, cmp.Or(inner, name))
		})
	}
	search(decode(m.document), "")
	slices.Sort(fields)
	key := "field"
	if len(fields) == 0 {
		key = "filter"
		fields = []string{oneLine(source)}
	}
	if w := &m.program.warner; w.isNew(fields) {
		w.log.Warn("text that looks like a number is compared as text", key, strings.Join(fields, " or "), "text", text,
			"remedy", "convert it with tonumber, or list it under numbers of parse or csv")
	}
}

// isNew notes fields, and reports whether no warning has named one of them yet.
func (w *warner) isNew(fields []string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.warned) >= warnedMax || slices.ContainsFunc(fields, func(name string) bool { return slices.Contains(w.warned, name) }) {
		return false
	}
	w.warned = append(w.warned, fields...)
	return true
}
