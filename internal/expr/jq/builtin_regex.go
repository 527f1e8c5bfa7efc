package jq

import (
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/itchyny/gojq"

	"weir/internal/base/rawjson"
	"weir/internal/expr/pattern"
)

// This file implements jq's regular expression builtins directly on JSON text. A Machine runs a compiled filter, and
// builds the results in its scratch buffer. Unusual patterns and costly searches are left to gojq, a slower jq
// interpreter. At compile time, a function does that by returning nil. At run time it calls Machine.fallBack, after which
// gojq reruns the entire filter on the line.
//
// These constants limit dynamic patterns, which are those that a filter computes at run time. A Machine compiles only
// the first maxDynamicPatterns that it meets, and leaves the others to gojq. Each may have up to maxDynamicPatternBytes.
// It must also be simple enough to search a text of referenceTextBytes in about a tenth of a second, which
// Pattern.IsCheap checks. That bounds the memory of a compiled pattern at about 200 KiB.
const maxDynamicPatterns, maxDynamicPatternBytes, referenceTextBytes = 64, 256, 32 << 10

// A compiledRegex is a regular expression for the jq builtins test, match, capture, scan, split, splits, sub and gsub.
type compiledRegex struct {
	*pattern.Pattern
	groupNames []Value // by group number, null for an unnamed group; group 0 is the entire match
}

// A regexCache holds the state that a Machine reuses between searches.
type regexCache struct {
	matchers map[*compiledRegex]*pattern.Matcher
	dynamic  map[string]*compiledRegex // by pattern text; nil for a pattern that is left to gojq
}

// newRegex compiles a pattern. It returns nil if the pattern is invalid or too large, repeats a group name, or has
// an unterminated \Q.
func newRegex(text string) *compiledRegex {
	p, err := pattern.Compile(text)
	// \Q starts literal text, and \E ends it. If \E is missing, gojq finds fewer empty matches than this code would, so
	// such a pattern is left to gojq to keep the results the same.
	if err != nil || strings.LastIndex(text, `\Q`) > strings.LastIndex(text, `\E`) {
		return nil
	}
	r := &compiledRegex{Pattern: p}
	for i, name := range p.SubexpNames() {
		switch {
		case name == "":
			r.groupNames = append(r.groupNames, nullValue)
		case p.SubexpIndex(name) != i:
			return nil
		default:
			r.groupNames = append(r.groupNames, Value{text: appendQuoted(nil, name)})
		}
	}
	return r
}

// dynamicRegex returns the regex for the pattern v with prefix prepended, or nil if it is left to gojq.
func (m *Machine) dynamicRegex(prefix string, v Value) *compiledRegex {
	if v.Kind() != String || len(v.text) > maxDynamicPatternBytes {
		return nil
	}
	text := make([]byte, 0, 2*maxDynamicPatternBytes)
	text = v.AppendText(append(text, prefix...))
	r, cached := m.regexCache.dynamic[string(text)]
	if cached || len(m.regexCache.dynamic) == maxDynamicPatterns {
		return r
	}
	if r = newRegex(string(text)); r != nil && !r.IsCheap(referenceTextBytes) {
		r = nil
	}
	if m.regexCache.dynamic == nil {
		m.regexCache.dynamic = map[string]*compiledRegex{}
	}
	m.regexCache.dynamic[string(text)] = r
	return r
}

// regexMatches is the result of a search. It is valid until the next search.
type regexMatches struct {
	*compiledRegex
	text    []byte
	offsets []int // for each match, the start and end of each group in text; -1 for an unmatched group
}

// offsetsPerMatch returns the number of entries that each match has in regexMatches.offsets.
func (r *compiledRegex) offsetsPerMatch() int { return 2 * len(r.groupNames) }

// findMatches searches the string v for the first match, or for all matches if global is set. It returns false if
// the search is left to gojq or the context has ended. A global search cannot be canceled here. If it may be costly, it
// is therefore left to gojq, around whose regex builtins weir has added checks that limit the cost.
func (m *Machine) findMatches(r *compiledRegex, v Value, global bool) (found regexMatches, ok bool) {
	if r == nil || v.Kind() != String || global && !r.IsCheap(int64(len(v.text))) {
		return found, false
	}
	matcher := m.regexCache.matchers[r]
	if matcher == nil {
		if m.regexCache.matchers == nil {
			m.regexCache.matchers = map[*compiledRegex]*pattern.Matcher{}
		}
		matcher = r.NewMatcher()
		m.regexCache.matchers[r] = matcher
	}
	found = regexMatches{compiledRegex: r, text: m.stringContent(v)}
	if global {
		found.offsets, ok = matcher.TryFindAll(found.text, maxStackValues)
		return found, ok
	}
	var err error
	// m.guard holds the context of the running filter, and the error that stops it.
	if found.offsets, err = matcher.Find(m.guard.Context, found.text); err != nil && err != pattern.ErrWordBoundary { // gojq's check reports that.
		m.guard.err = err
	}
	return found, err == nil
}

// parseRegexFlags parses the optional flags argument, and returns the prefix, such as (?i), that it adds to the
// pattern. ok is false unless the flags are constant and known.
func parseRegexFlags(args []*gojq.Query) (prefix string, global, ok bool) {
	// There are no flags, or they are the literal null. bareTerm returns nil unless an expression is just one term of the
	// given type.
	if len(args) == 0 || bareTerm(args[0], gojq.TermTypeNull) != nil {
		return "", false, true
	}
	flags, ok := constantString(args[0])
	if strings.Contains(flags, "m") {
		prefix += "(?s)" // gojq's flag m lets a dot match a newline, which Go's syntax writes as (?s)
	}
	if strings.Contains(flags, "i") {
		prefix += "(?i)"
	}
	return prefix, strings.Contains(flags, "g"), ok && strings.Trim(flags, "gim") == ""
}

// A matchOutputFunc converts matches to the outputs of a builtin. It returns the last output, and pushes any
// earlier ones on the Machine's stack.
type matchOutputFunc func(m *Machine, found regexMatches) Value

// compileRegexBuiltin compiles a call of a builtin that takes a regular expression. inputPath is the constant path,
// such as .user, at which the call's input lies in the line, or nil if that is not known.
func (c *compiler) compileRegexBuiltin(f *gojq.Func, inputPath *pathNode) *expr {
	flags := f.Args[1:]
	if strings.HasSuffix(f.Name, "sub") {
		flags = flags[1:]
	}
	prefix, global, ok := parseRegexFlags(flags)
	text, isConstant := constantString(f.Args[0])
	r := newRegex(prefix + text)
	// jq also accepts an array of the form [pattern, flags] as the first argument, which is left to gojq.
	if !ok || r == nil || bareTerm(f.Args[0], gojq.TermTypeArray) != nil {
		return nil
	}
	var outputs matchOutputFunc
	hasManyOutputs := false
	switch f.Name {
	case "test":
		outputs, global = func(_ *Machine, found regexMatches) Value { return boolValue(found.offsets != nil) }, false
	case "match":
		outputs, hasManyOutputs = matchObjects, global
	case "capture":
		outputs, hasManyOutputs = outputPerMatch(captureObject), global
	case "scan":
		outputs, global, hasManyOutputs = outputPerMatch(scanResult), true, true
	case "splits":
		outputs, global, hasManyOutputs = splitOutputs, true, true
	case "split":
		outputs, global = splitArray, true
	default:
		outputs, global = c.compileReplacement(f.Args[1]), global || f.Name == "gsub"
	}
	// Package pattern finds all matches only with its backtracking matcher, which does not support every pattern.
	if global && !r.SupportsFindAll() {
		return nil
	}
	run := func(m *Machine, r *compiledRegex, in Value) Value {
		if found, ok := m.findMatches(r, in, global); ok {
			return outputs(m, found)
		}
		return m.fallBack()
	}
	switch {
	case !isConstant:
		// Run the search once for each pattern v that the first argument produces.
		return forEachOutput(c.compileQuery(f.Args[0], inputPath), func(m *Machine, in, v Value) { m.push(run(m, m.dynamicRegex(prefix, v), in)) })
	case hasManyOutputs:
		return &expr{evalMany: func(m *Machine, in Value) { m.push(run(m, r, in)) }}
	}
	return &expr{evalOne: func(m *Machine, in Value) Value { return run(m, r, in) }}
}

// outputPerMatch calls f once for each match. f must look only at the first of the matches that it receives.
func outputPerMatch(f matchOutputFunc) matchOutputFunc {
	return func(m *Machine, found regexMatches) (last Value) {
		for ; len(found.offsets) > 0 && !m.needsFallback; found.offsets = found.offsets[found.offsetsPerMatch():] {
			m.push(last) // Pushing the zero Value, as the first iteration does, has no effect.
			last = f(m, found)
		}
		return last
	}
}

// writeGroup writes the text of a group of the first match to scratch, followed by a comma.
func (m *Machine) writeGroup(found regexMatches, group int) {
	if start := found.offsets[2*group]; start < 0 {
		m.writeValue(nullValue)
	} else if len(m.scratch) <= m.maxScratchLen { // Otherwise scratch is over its limit, and finishValue will fall back to gojq.
		m.scratch = rawjson.Normal.AppendQuoted(m.scratch, found.text[start:found.offsets[2*group+1]])
	}
	m.scratch = append(m.scratch, ',')
}

// captureObject returns the output of capture for the first match: an object of the named groups.
func captureObject(m *Machine, found regexMatches) Value {
	start := len(m.scratch)
	m.scratch = append(m.scratch, '{')
	for group, name := range found.groupNames {
		if name.Kind() == String {
			m.scratch = append(append(m.scratch, name.text...), ':')
			m.writeGroup(found, group)
		}
	}
	m.scratch = closeContainer(m.scratch, '}')
	return m.finishValue(start, 0) // the text in scratch from start on, as a Value without flags
}

// scanResult returns the output of scan for the first match: an array of the groups, or the matched text if the
// pattern has no groups.
func scanResult(m *Machine, found regexMatches) Value {
	if len(found.groupNames) == 1 {
		return m.newString(found.text[found.offsets[0]:found.offsets[1]])
	}
	start := len(m.scratch)
	m.scratch = append(m.scratch, '[')
	for group := 1; group < len(found.groupNames); group++ {
		m.writeGroup(found, group)
	}
	m.scratch = closeContainer(m.scratch, ']')
	return m.finishValue(start, 0)
}

// matchObjects produces the outputs of match: one object for each match, with offsets in characters.
func matchObjects(m *Machine, found regexMatches) (last Value) {
	for countedBytes, charOffset := 0, 0; len(found.offsets) > 0 && !m.needsFallback; found.offsets = found.offsets[found.offsetsPerMatch():] {
		m.push(last)
		charOffset += utf8.RuneCount(found.text[countedBytes:found.offsets[0]])
		countedBytes = found.offsets[0]
		start := len(m.scratch)
		m.writeGroupFields(found, 0, charOffset)
		m.scratch = append(m.scratch, `"captures":[`...)
		for group := 1; group < len(found.groupNames) && m.canContinue(); group++ {
			m.writeGroupFields(found, group, charOffset)
			m.scratch = append(m.scratch, `"name":`...)
			m.writeValue(found.groupNames[group])
			m.scratch = append(m.scratch, "},"...)
		}
		m.scratch = append(closeContainer(m.scratch, ']'), '}')
		last = m.finishValue(start, 0)
	}
	return last
}

// writeGroupFields opens the object that match outputs for a group, and writes its offset, length and string.
// charOffset is the position of the entire match, in characters.
func (m *Machine) writeGroupFields(found regexMatches, group, charOffset int) {
	start, end := found.offsets[2*group], found.offsets[2*group+1]
	if start < 0 {
		m.scratch = append(m.scratch, `{"offset":-1,"string":null,"length":0,`...) // jq uses this order for an unmatched group.
		return
	}
	charOffset += utf8.RuneCount(found.text[found.offsets[0]:start])
	m.scratch = strconv.AppendInt(append(m.scratch, `{"offset":`...), int64(charOffset), 10)
	m.scratch = strconv.AppendInt(append(m.scratch, `,"length":`...), int64(utf8.RuneCount(found.text[start:end])), 10)
	m.scratch = append(m.scratch, `,"string":`...)
	m.writeGroup(found, group)
}

// splitOutputs produces the outputs of splits: the texts before, between and after the matches.
func splitOutputs(m *Machine, found regexMatches) Value {
	end := 0
	for match := range slices.Chunk(found.offsets, found.offsetsPerMatch()) {
		m.push(m.newString(found.text[end:match[0]]))
		end = match[1]
	}
	return m.newString(found.text[end:])
}

func splitArray(m *Machine, found regexMatches) Value {
	return m.joinUnmatched(found, `["`, `","`, `"]`)
}

// joinUnmatched builds a value from the escaped texts around the matches, with the given JSON fragments before,
// between and after them.
func (m *Machine) joinUnmatched(found regexMatches, before, between, after string) Value {
	start, end := len(m.scratch), 0
	m.scratch = append(m.scratch, before...)
	for remaining := found.offsets; len(remaining) > 0 && len(m.scratch) <= m.maxScratchLen; remaining = remaining[found.offsetsPerMatch():] {
		m.scratch = append(rawjson.Normal.AppendEscaped(m.scratch, found.text[end:remaining[0]]), between...)
		end = remaining[1]
	}
	m.scratch = append(rawjson.Normal.AppendEscaped(m.scratch, found.text[end:]), after...)
	return m.finishValue(start, 0)
}

// compileReplacement compiles the replacement argument of sub and gsub. The result falls back to gojq unless the
// replacement yields exactly one string or null for each match.
func (c *compiler) compileReplacement(q *gojq.Query) matchOutputFunc {
	if text, ok := constantString(q); ok && utf8.ValidString(text) {
		// A constant replacement is simply the text between the unmatched parts.
		between := string(rawjson.Normal.AppendEscaped(nil, []byte(text)))
		// The two quotes delimit the resulting JSON string.
		return func(m *Machine, found regexMatches) Value { return m.joinUnmatched(found, `"`, between, `"`) }
	}
	replacement := collectOutputs(c.compileQuery(q, nil), func(m *Machine, outputs []Value) Value {
		if len(outputs) != 1 || outputs[0].Kind() != String && outputs[0].Kind() != Null {
			return m.fallBack()
		}
		return outputs[0]
	}).evalOne
	return func(m *Machine, found regexMatches) Value {
		// Push unmatched texts and capture objects alternately. All are built before the replacement runs, because it may
		// start another search, which would invalidate found.
		base, end := len(m.stack), 0
		for ; len(found.offsets) > 0 && !m.needsFallback; found.offsets = found.offsets[found.offsetsPerMatch():] {
			m.push(m.newString(found.text[end:found.offsets[0]]))
			m.push(captureObject(m, found))
			end = found.offsets[1]
		}
		for i := base + 1; i < len(m.stack) && m.canContinue(); i += 2 {
			v := replacement(m, m.stack[i])
			m.stack[i] = v
		}
		start := len(m.scratch)
		m.scratch = append(m.scratch, '"')
		for _, part := range m.stack[base:] {
			if part.Kind() == String {
				m.writeWithoutDelimiters(part)
			}
		}
		m.stack = m.stack[:base]
		m.scratch = append(rawjson.Normal.AppendEscaped(m.scratch, found.text[end:]), '"')
		return m.finishValue(start, 0)
	}
}
