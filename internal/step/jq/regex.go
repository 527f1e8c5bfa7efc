package jq

import (
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/itchyny/gojq"

	"weir/internal/step/pattern"
)

// A Machine compiles the first computedMax computed patterns of up to computedBytesMax that it meets, and leaves the others to gojq.
// Each must be cheap on a text of computedSearchBytes, which bounds its memory at some 200 KiB.
const computedMax, computedBytesMax, computedSearchBytes = 64, 256, 32 << 10

// A regex is a pattern with the names of its groups.
type regex struct {
	*pattern.Pattern
	names   []Value // by group, null if it has none; group 0 is the match
	classes []posixClass
}

// regexes is what a Machine keeps for its searches.
type regexes struct {
	matchers map[*regex]*pattern.Matcher
	computed map[string]*regex // nil for a pattern that is left to gojq
}

// newRegex returns nil for a pattern that is left to gojq.
func newRegex(text string) *regex {
	p, err := pattern.Compile(text)
	if err != nil || strings.LastIndex(text, `\Q`) > strings.LastIndex(text, `\E`) { // With an open \Q gojq finds fewer empty matches.
		return nil
	}
	r := &regex{Pattern: p, classes: posixClassesOf(text)}
	for i, name := range p.SubexpNames() {
		switch {
		case name == "":
			r.names = append(r.names, null)
		case p.SubexpIndex(name) != i:
			return nil
		default:
			r.names = append(r.names, Value{text: appendQuoted(nil, name)})
		}
	}
	return r
}

func (m *Machine) computedRegex(prefix string, v Value) *regex {
	if v.Kind() != String || len(v.text) > computedBytesMax {
		return nil
	}
	text := make([]byte, 0, 2*computedBytesMax)
	text = v.AppendText(append(text, prefix...))
	r, known := m.regexes.computed[string(text)]
	if known || len(m.regexes.computed) == computedMax {
		return r
	}
	if r = newRegex(string(text)); r != nil && !r.IsCheap(computedSearchBytes) {
		r = nil
	}
	if m.regexes.computed == nil {
		m.regexes.computed = map[string]*regex{}
	}
	m.regexes.computed[string(text)] = r
	return r
}

// matches is the result of a search. It is valid until the next search.
type matches struct {
	*regex
	text []byte
	at   []int // for each match, the start and the end of each group
}

// width is the number of indexes for each match.
func (r *regex) width() int { return 2 * len(r.names) }

// matches searches a string. Costly searches for all matches are left to gojq, where limitSearch guards them.
func (m *Machine) matches(r *regex, v Value, global bool) (found matches, ok bool) {
	if r == nil || v.Kind() != String || global && !r.IsCheap(int64(len(v.text))) {
		return found, false
	}
	matcher := m.regexes.matchers[r]
	if matcher == nil {
		if m.regexes.matchers == nil {
			m.regexes.matchers = map[*regex]*pattern.Matcher{}
		}
		matcher = r.NewMatcher()
		m.regexes.matchers[r] = matcher
	}
	found = matches{regex: r, text: m.content(v)}
	if r.classes != nil {
		m.warnOfClasses(r.classes, found.text)
	}
	if global {
		found.at, ok = matcher.TryFindAll(found.text, stackMax)
		return found, ok
	}
	var err error
	if found.at, err = matcher.Find(m.guard.Context, found.text); err != nil {
		m.guard.err = err
	}
	return found, err == nil
}

// regexFlags reads the optional argument with flags, and returns what they put before the pattern.
func regexFlags(args []*gojq.Query) (prefix string, global, ok bool) {
	if len(args) == 0 || bare(args[0], gojq.TermTypeNull) != nil {
		return "", false, true
	}
	flags, ok := constantString(args[0])
	if strings.Contains(flags, "m") {
		prefix += "(?s)"
	}
	if strings.Contains(flags, "i") {
		prefix += "(?i)"
	}
	return prefix, strings.Contains(flags, "g"), ok && strings.Trim(flags, "gim") == ""
}

// A report turns matches into the outputs of a builtin. It returns the last output, and pushes those before it.
type report func(m *Machine, found matches) Value

// regex compiles the builtins that take a regular expression.
func (c *compiler) regex(f *gojq.Func, at *place) *expr {
	flags := f.Args[1:]
	if strings.HasSuffix(f.Name, "sub") {
		flags = flags[1:]
	}
	prefix, global, ok := regexFlags(flags)
	text, fixed := constantString(f.Args[0])
	r := newRegex(prefix + text)
	if !ok || r == nil || bare(f.Args[0], gojq.TermTypeArray) != nil {
		return nil
	}
	var outputs report
	several := false
	switch f.Name {
	case "test":
		outputs, global = func(_ *Machine, found matches) Value { return boolean(found.at != nil) }, false
	case "match":
		outputs, several = matchObjects, global
	case "capture":
		outputs, several = perMatch(captured), global
	case "scan":
		outputs, global, several = perMatch(scanned), true, true
	case "splits":
		outputs, global, several = gaps, true, true
	case "split":
		outputs, global = gapArray, true
	default:
		outputs, global = c.substitution(f.Args[1]), global || f.Name == "gsub"
	}
	if global && !r.SupportsFindAll() {
		return nil
	}
	run := func(m *Machine, r *regex, in Value) Value {
		if found, ok := m.matches(r, in, global); ok {
			return outputs(m, found)
		}
		return m.giveUp()
	}
	switch {
	case !fixed:
		return each(c.query(f.Args[0], at), func(m *Machine, in, v Value) { m.push(run(m, m.computedRegex(prefix, v), in)) })
	case several:
		return &expr{many: func(m *Machine, in Value) { m.push(run(m, r, in)) }}
	}
	return &expr{one: func(m *Machine, in Value) Value { return run(m, r, in) }}
}

// perMatch makes a report with one output for each match. f looks only at the first match that it gets.
func perMatch(f report) report {
	return func(m *Machine, found matches) (last Value) {
		for ; len(found.at) > 0 && !m.odd; found.at = found.at[found.width():] {
			m.push(last)
			last = f(m, found)
		}
		return last
	}
}

// writeGroup writes the text of a group of the first match, and a comma.
func (m *Machine) writeGroup(found matches, group int) {
	if start := found.at[2*group]; start < 0 {
		m.write(null)
	} else if len(m.scratch) <= m.scratchMax {
		m.scratch = appendString(m.scratch, found.text[start:found.at[2*group+1]])
	}
	m.scratch = append(m.scratch, ',')
}

// captured makes an object of the named groups.
func captured(m *Machine, found matches) Value {
	start := len(m.scratch)
	m.scratch = append(m.scratch, '{')
	for group, name := range found.names {
		if name.Kind() == String {
			m.scratch = append(append(m.scratch, name.text...), ':')
			m.writeGroup(found, group)
		}
	}
	m.scratch = closed(m.scratch, '}')
	return m.made(start, 0)
}

// scanned makes an array of the groups, or without groups the text of the match.
func scanned(m *Machine, found matches) Value {
	if len(found.names) == 1 {
		return m.quote(found.text[found.at[0]:found.at[1]])
	}
	start := len(m.scratch)
	m.scratch = append(m.scratch, '[')
	for group := 1; group < len(found.names); group++ {
		m.writeGroup(found, group)
	}
	m.scratch = closed(m.scratch, ']')
	return m.made(start, 0)
}

func matchObjects(m *Machine, found matches) (last Value) {
	for counted, offset := 0, 0; len(found.at) > 0 && !m.odd; found.at = found.at[found.width():] {
		m.push(last)
		offset += utf8.RuneCount(found.text[counted:found.at[0]])
		counted = found.at[0]
		start := len(m.scratch)
		m.writePosition(found, 0, offset)
		m.scratch = append(m.scratch, `"captures":[`...)
		for group := 1; group < len(found.names) && m.going(); group++ {
			m.writePosition(found, group, offset)
			m.scratch = append(m.scratch, `"name":`...)
			m.write(found.names[group])
			m.scratch = append(m.scratch, "},"...)
		}
		m.scratch = append(closed(m.scratch, ']'), '}')
		last = m.made(start, 0)
	}
	return last
}

// writePosition begins the object that match has for a group. offset is that of the match, in characters.
func (m *Machine) writePosition(found matches, group, offset int) {
	start, end := found.at[2*group], found.at[2*group+1]
	if start < 0 {
		m.scratch = append(m.scratch, `{"offset":-1,"string":null,"length":0,`...) // jq has this order here.
		return
	}
	offset += utf8.RuneCount(found.text[found.at[0]:start])
	m.scratch = strconv.AppendInt(append(m.scratch, `{"offset":`...), int64(offset), 10)
	m.scratch = strconv.AppendInt(append(m.scratch, `,"length":`...), int64(utf8.RuneCount(found.text[start:end])), 10)
	m.scratch = append(m.scratch, `,"string":`...)
	m.writeGroup(found, group)
}

// gaps reports the texts before, between and after the matches.
func gaps(m *Machine, found matches) Value {
	end := 0
	for at := range slices.Chunk(found.at, found.width()) {
		m.push(m.quote(found.text[end:at[0]]))
		end = at[1]
	}
	return m.quote(found.text[end:])
}

func gapArray(m *Machine, found matches) Value { return m.joinGaps(found, `["`, `","`, `"]`) }

// joinGaps makes a value of the escaped gaps, and of pieces of JSON around them.
func (m *Machine) joinGaps(found matches, before, between, after string) Value {
	start, end := len(m.scratch), 0
	m.scratch = append(m.scratch, before...)
	for at := found.at; len(at) > 0 && len(m.scratch) <= m.scratchMax; at = at[found.width():] {
		m.scratch = append(appendInside(m.scratch, found.text[end:at[0]]), between...)
		end = at[1]
	}
	m.scratch = append(appendInside(m.scratch, found.text[end:]), after...)
	return m.made(start, 0)
}

// substitution compiles the replacement of sub. It gives up unless that is one string or null for each match.
func (c *compiler) substitution(q *gojq.Query) report {
	if text, ok := constantString(q); ok && utf8.ValidString(text) {
		between := string(appendEscaped(nil, text))
		return func(m *Machine, found matches) Value { return m.joinGaps(found, `"`, between, `"`) }
	}
	replacement := gather(c.query(q, nil), func(m *Machine, outputs []Value) Value {
		if len(outputs) != 1 || outputs[0].Kind() != String && outputs[0].Kind() != Null {
			return m.giveUp()
		}
		return outputs[0]
	}).one
	return func(m *Machine, found matches) Value {
		// Gaps and captures take turns on the stack. All are made first, since the replacement may search too.
		base, end := len(m.stack), 0
		for ; len(found.at) > 0 && !m.odd; found.at = found.at[found.width():] {
			m.push(m.quote(found.text[end:found.at[0]]))
			m.push(captured(m, found))
			end = found.at[1]
		}
		for i := base + 1; i < len(m.stack) && m.going(); i += 2 {
			v := replacement(m, m.stack[i])
			m.stack[i] = v
		}
		start := len(m.scratch)
		m.scratch = append(m.scratch, '"')
		for _, part := range m.stack[base:] {
			if part.Kind() == String {
				m.extend(part)
			}
		}
		m.stack = m.stack[:base]
		m.scratch = append(appendInside(m.scratch, found.text[end:]), '"')
		return m.made(start, 0)
	}
}
