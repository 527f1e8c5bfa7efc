package pattern

import (
	"bytes"
	"context"
	"regexp/syntax"
	"unicode/utf8"
)

// A search may take only a limited number of backtracking steps, its budget. baseStepsPerByte is the part of that budget
// which each byte of the text always adds, whatever the pattern. Most searches need one or two steps for each byte.
const baseStepsPerByte = 8

// A Matcher searches for one pattern, and gives the same results as package regexp, except that \b follows Unicode. It is not
// safe for concurrent use, and each search overwrites the result of the previous one.
//
// A Matcher uses backtracking, which is many times faster than package regexp for common patterns, but takes
// exponential time for a few. Each search therefore has a budget of steps that is linear in the length of the text.
// If the budget runs out, package regexp repeats the search.
type Matcher struct {
	pattern *Pattern
	program *program // the pattern, compiled to backtracking instructions; nil if package regexp performs all searches

	stepsLeft    int64         // the remaining budget; negative once the search is abandoned
	choicePoints []choicePoint // the backtracking stack
	captures     []int         // the start and end offsets of the match and of each group
	allMatches   []int         // the reused result of TryFindAll
}

// NewMatcher returns a Matcher for p.
func (p *Pattern) NewMatcher() *Matcher {
	return &Matcher{pattern: p, program: p.getProgram(), captures: make([]int, 2*(p.NumSubexp()+1))}
}

// Find is like regexp.Regexp.FindSubmatchIndex, but a costly search stops and returns ctx.Err() when ctx ends.
func (m *Matcher) Find(ctx context.Context, text []byte) ([]int, error) {
	// A cheap search, one that cannot take longer than about a tenth of a second, does not check ctx.
	if !m.pattern.IsCheap(int64(len(text))) && ctx.Err() != nil {
		return nil, ctx.Err()
	}
	m.resetBudget(text)
	switch {
	case m.searchFrom(text, 0):
		return m.captures, nil
	case m.stepsLeft < 0:
		if err := m.pattern.CheckWordBoundaries(text); err != nil {
			return nil, err
		}
		return m.pattern.Search(ctx, text) // Search uses package regexp.
	}
	return nil, nil
}

// SupportsFindAll reports whether p has a backtracking program. Without one, Matcher.TryFindAll always fails.
func (p *Pattern) SupportsFindAll() bool { return p.getProgram() != nil }

// TryFindAll is like regexp.Regexp.FindAllSubmatchIndex, but returns all matches in one slice, with 2*(NumSubexp()+1)
// indexes for each. As in Perl and jq, and unlike in package regexp, an empty match directly after a non-empty one is
// included.
//
// All searches share one budget, so the total time is linear in the length of the text. ok is false if the budget
// runs out, or if the result would have more than maxIndexes entries.
func (m *Matcher) TryFindAll(text []byte, maxIndexes int) (matches []int, ok bool) {
	m.allMatches = m.allMatches[:0]
	m.resetBudget(text)
	for pos, lastEnd := 0, -1; pos <= len(text) && m.searchFrom(text, pos); {
		end := m.captures[1]
		if end != lastEnd { // Do not report the same empty match twice.
			m.allMatches = append(m.allMatches, m.captures...)
		}
		if len(m.allMatches) > maxIndexes {
			return nil, false
		}
		if m.captures[0] == end {
			lastEnd = end
		}
		pos = max(end, nextRuneStart(text, pos))
	}
	if m.stepsLeft < 0 || len(m.allMatches) == 0 {
		return nil, m.stepsLeft >= 0
	}
	return m.allMatches, true
}

// resetBudget sets the budget for a search of text. Package regexp may need one step for each instruction at each position,
// and backtracking gets about as many. Backtracking does not check for cancellation, so that part of the budget is capped
// at maxUncheckedSteps.
func (m *Matcher) resetBudget(text []byte) {
	m.stepsLeft = -1
	if m.program != nil {
		positions := int64(len(text)) + 1
		m.stepsLeft = positions*baseStepsPerByte + min(positions*int64(len(m.program.instructions)), maxUncheckedSteps)
	}
}

// searchFrom looks for the first match at or after pos, and reports whether it found one. The match is in
// m.captures.
func (m *Matcher) searchFrom(text []byte, pos int) bool {
	if m.stepsLeft < 0 {
		return false
	}
	p := m.program
	// p.firstMatchInst is the first instruction that tests the text, rather than opening a capture group. The pattern is
	// anchored if that instruction requires the start of the text.
	anchored := p.firstMatchInst.assertion == syntax.EmptyBeginText
	// Every match starts with p.prefix and contains p.requiredLiteral. If the latter is longer, check for it first.
	if !anchored && len(p.requiredLiteral) > len(p.prefix) && !bytes.Contains(text[pos:], p.requiredLiteral) {
		return false
	}
	// Charge the budget for resetting the captures. Each match of TryFindAll thus costs a step for each index that it returns,
	// so the budget also bounds the size of that result.
	m.stepsLeft -= int64(len(m.captures))
	for i := range m.captures {
		m.captures[i] = -1
	}
	for ; pos <= len(text) && m.stepsLeft >= 0; pos = nextRuneStart(text, pos) {
		if !anchored {
			pos = p.nextCandidate(text, pos)
		}
		if end := m.matchAt(text, pos); end >= 0 {
			m.captures[0], m.captures[1] = pos, end
			return true
		}
		if anchored {
			break
		}
		if op := p.firstMatchInst.op; op == opStar || op == opPlus || op == opLazyStar {
			// The pattern starts with a repetition such as \w+, and the failed attempt has tried the rest of the pattern after every
			// length of it. Starting later within the same run of \w characters would only repeat those tries, so skip the run.
			pos = p.firstMatchInst.class.matchRun(text, pos)
		}
	}
	return false
}

// nextCandidate returns the first position at or after pos where a match could start, or len(text).
func (p *program) nextCandidate(text []byte, pos int) int {
	if len(p.prefix) > 0 {
		if n := bytes.Index(text[pos:], p.prefix); n >= 0 {
			return pos + n
		}
		return len(text)
	}
	// firstBytes is the set of bytes with which a match can start. The loop never stops inside a UTF-8 character: if the set
	// has a continuation byte, it also has all leading bytes, so the loop stops at the character's first byte.
	first := p.start.firstBytes
	for pos < len(text) && !first[text[pos]] {
		pos++
	}
	return pos
}

// nextRuneStart returns the position after the character at text[pos]. At the end of the text it returns pos+1.
func nextRuneStart(text []byte, pos int) int {
	_, size := utf8.DecodeRune(text[pos:])
	return pos + max(size, 1)
}
