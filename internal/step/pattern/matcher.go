package pattern

import (
	"bytes"
	"context"
	"regexp/syntax"
	"unicode/utf8"
)

// byteSteps is what a search may spend on each byte, however small its pattern or long its text. Most need one or two steps.
const byteSteps = 8

// A Matcher searches for one pattern, with the results of package regexp. It is for one goroutine, and each search overwrites the result
// of the last.
//
// It backtracks, which is many times faster on everyday patterns and exponential on a few. So each search has a budget that is linear in
// the text, and package regexp repeats a search that exceeds it.
type Matcher struct {
	pattern *Pattern
	program *program // If it is nil, package regexp does all searches.

	steps   int64 // left of the budget; negative once the search has given up
	choices []choice
	slots   []int // the start and the end of the match and of each group
	all     []int
}

// NewMatcher returns a new Matcher.
func (p *Pattern) NewMatcher() *Matcher {
	return &Matcher{pattern: p, program: p.program(), slots: make([]int, 2*(p.NumSubexp()+1))}
}

// Find is FindSubmatchIndex, and ends with the error of ctx.
func (m *Matcher) Find(ctx context.Context, text []byte) ([]int, error) {
	if !m.pattern.IsCheap(int64(len(text))) && ctx.Err() != nil {
		return nil, ctx.Err()
	}
	m.setBudget(text)
	switch {
	case m.search(text, 0):
		return m.slots, nil
	case m.steps < 0:
		return m.pattern.Search(ctx, text)
	}
	return nil, nil
}

// SupportsFindAll reports whether TryFindAll can succeed at all.
func (p *Pattern) SupportsFindAll() bool { return p.program() != nil }

// TryFindAll is FindAllSubmatchIndex with the matches in one slice, 2*(NumSubexp()+1) indexes each. As in Perl and jq, an empty match
// also counts right after one that is not empty. All searches share one budget, so their time is linear in the text. ok is false if that
// does not suffice, or beyond indexesMax.
func (m *Matcher) TryFindAll(text []byte, indexesMax int) (all []int, ok bool) {
	m.all = m.all[:0]
	m.setBudget(text)
	for at, lastEnd := 0, -1; at <= len(text) && m.search(text, at); {
		end := m.slots[1]
		if end != lastEnd { // The same empty match counts once.
			m.all = append(m.all, m.slots...)
		}
		if len(m.all) > indexesMax {
			return nil, false
		}
		if m.slots[0] == end {
			lastEnd = end
		}
		at = max(end, after(text, at))
	}
	if m.steps < 0 || len(m.all) == 0 {
		return nil, m.steps >= 0
	}
	return m.all, true
}

// setBudget allows about as many steps as package regexp could need, but not so many that a context would be ignored for long.
func (m *Matcher) setBudget(text []byte) {
	m.steps = -1
	if m.program != nil {
		positions := int64(len(text)) + 1
		m.steps = positions*byteSteps + min(positions*int64(len(m.program.nodes)), stepsMax)
	}
}

// search reports whether it has found a match from text[at] on, which is then in the slots.
func (m *Matcher) search(text []byte, at int) bool {
	if m.steps < 0 {
		return false
	}
	p := m.program
	anchored := p.head.assertion == syntax.EmptyBeginText
	if !anchored && len(p.required) > len(p.prefix) && !bytes.Contains(text[at:], p.required) {
		return false
	}
	m.steps -= int64(len(m.slots)) // This also bounds the result of TryFindAll.
	for i := range m.slots {
		m.slots[i] = -1
	}
	for ; at <= len(text) && m.steps >= 0; at = after(text, at) {
		if !anchored {
			at = p.candidate(text, at)
		}
		if end := m.attempt(text, at); end >= 0 {
			m.slots[0], m.slots[1] = at, end
			return true
		}
		if anchored {
			break
		}
		if op := p.head.op; op == opStar || op == opPlus || op == opLazy {
			at = p.head.class.span(text, at) // A later start within this run could only try the same ends again.
		}
	}
	return false
}

// candidate skips the positions at which no match can begin, at most to the end of the text.
func (p *program) candidate(text []byte, at int) int {
	if len(p.prefix) > 0 {
		if n := bytes.Index(text[at:], p.prefix); n >= 0 {
			return at + n
		}
		return len(text)
	}
	// This never stops within a character: a set that has a continuation byte has all leading bytes too.
	first := p.start.first
	for at < len(text) && !first[text[at]] {
		at++
	}
	return at
}

// after returns the position after the character at text[at], or after the end.
func after(text []byte, at int) int {
	_, size := utf8.DecodeRune(text[at:])
	return at + max(size, 1)
}
