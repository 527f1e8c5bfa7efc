package pattern

import (
	"regexp/syntax"
	"unicode/utf8"
)

// maxChoicePoints limits the backtracking stack, and so the memory of a search. Each entry takes 24 bytes.
const maxChoicePoints = 1 << 12

// A choicePoint is an entry on the backtracking stack: a state to which the search returns after a mismatch.
type choicePoint struct {
	inst   *instruction
	pos    int // the text position after inst; for opSave, the capture's previous value
	minPos int // for a greedy repetition, the earliest position at which it may end
}

// matchAt is the backtracking regex engine. It returns the end of the match that starts exactly at text[pos], or -1
// if there is none or the step budget runs out. In the latter case m.stepsLeft is negative.
//
// matchAt follows the program's instructions, and pushes a choicePoint wherever an alternative remains. A
// repetition of a single character class consumes its entire run of characters in one instruction, and needs only
// one choicePoint. Each instruction knows with which bytes a match from it can start, so alternatives that cannot
// match are skipped.
func (m *Matcher) matchAt(text []byte, pos int) int {
	m.choicePoints = m.choicePoints[:0]
	for n := m.program.start; n != nil; {
		startPos, ok := pos, true
		switch n.op {
		case opMatch:
			return pos
		case opLiteral:
			pos += len(n.literal)
			ok = pos <= len(text) && text[startPos] == n.literal[0] && (pos == startPos+1 || string(text[startPos:pos]) == n.literal)
		case opCount:
			var count int
			pos, count = n.class.matchUpTo(text, pos, n.count)
			ok = count == n.count
		case opUpTo:
			pos, _ = n.class.matchUpTo(text, pos, n.count)
			m.pushGreedyChoice(n, startPos, pos)
		case opStar:
			pos = n.class.matchRun(text, pos)
			m.pushGreedyChoice(n, startPos, pos)
		case opPlus:
			pos = n.class.matchRun(text, pos)
			ok = pos > startPos
			m.pushGreedyChoice(n, startPos+1, pos)
		case opLazy:
			m.pushChoice(choicePoint{inst: n, pos: pos})
		case opSplit:
			if !n.next.firstBytes.containsByteAt(text, pos) {
				n = n.alt
				m.stepsLeft--
				continue
			}
			if n.alt.firstBytes.containsByteAt(text, pos) {
				m.pushChoice(choicePoint{inst: n, pos: pos})
			}
		case opSave:
			if n.needsChoicePoint {
				m.pushChoice(choicePoint{inst: n, pos: m.captures[n.captureIndex]})
			}
			m.captures[n.captureIndex] = pos
		case opAssert:
			ok = assertionHolds(n.assertion, text, pos)
		}
		m.stepsLeft -= int64(1 + pos - startPos)
		switch {
		case m.stepsLeft < 0:
			return -1
		case ok:
			n = n.next
		default:
			n, pos = m.backtrack(text)
		}
	}
	return -1
}

// pushGreedyChoice records that a greedy repetition has reached pos, and could end as early as minPos instead.
func (m *Matcher) pushGreedyChoice(n *instruction, minPos, pos int) {
	if n.needsChoicePoint && pos > minPos {
		m.pushChoice(choicePoint{inst: n, pos: pos, minPos: minPos})
	}
}

// pushChoice pushes c on the backtracking stack. If the stack is full, it abandons the search by exhausting the
// budget.
func (m *Matcher) pushChoice(c choicePoint) {
	if len(m.choicePoints) == maxChoicePoints {
		m.stepsLeft = -1
		return
	}
	m.choicePoints = append(m.choicePoints, c)
}

// backtrack returns the instruction and position at which the search resumes after a mismatch. The instruction is
// nil if no alternatives remain.
func (m *Matcher) backtrack(text []byte) (*instruction, int) {
	for ; len(m.choicePoints) > 0; m.choicePoints = m.choicePoints[:len(m.choicePoints)-1] {
		c := &m.choicePoints[len(m.choicePoints)-1]
		before, moved := c.pos, false
		switch c.inst.op {
		case opSave:
			m.captures[c.inst.captureIndex] = c.pos
		case opSplit:
			m.choicePoints = m.choicePoints[:len(m.choicePoints)-1]
			return c.inst.alt, c.pos
		case opLazy:
			c.pos, moved = c.extendLazy(text)
			m.stepsLeft -= int64(c.pos - before)
		default:
			c.pos, moved = c.shrinkGreedy(text) // These bytes were charged when they were consumed.
		}
		if moved {
			return c.inst.next, c.pos
		}
	}
	return nil, 0
}

// extendLazy extends a lazy repetition to the next position at which the rest of the pattern could match.
func (c *choicePoint) extendLazy(text []byte) (pos int, ok bool) {
	class, nextBytes := c.inst.class, c.inst.next.firstBytes
	for pos = c.pos; pos < len(text); {
		if b := text[pos]; b < utf8.RuneSelf && class.alwaysMatches[b] {
			pos++
		} else if size := class.matchOne(text, pos); size > 0 {
			pos += size
		} else {
			break
		}
		if nextBytes.containsByteAt(text, pos) {
			return pos, true
		}
	}
	return pos, false
}

// shrinkGreedy shortens a greedy repetition to the next position at which the rest of the pattern could match.
func (c *choicePoint) shrinkGreedy(text []byte) (pos int, ok bool) {
	nextBytes := c.inst.next.firstBytes
	for pos = c.pos; pos > c.minPos; {
		size := 1
		if text[pos-1] >= utf8.RuneSelf {
			_, size = utf8.DecodeLastRune(text[:pos])
		}
		pos -= size
		if nextBytes[text[pos]] {
			return pos, pos >= c.minPos
		}
	}
	return pos, false
}

// assertionHolds evaluates a zero-width assertion such as ^ or \b at pos. It need not decode UTF-8, because
// newlines and word characters are all ASCII.
func assertionHolds(assertion syntax.EmptyOp, text []byte, pos int) bool {
	before, after := rune(-1), rune(-1)
	if pos > 0 {
		before = rune(text[pos-1])
	}
	if pos < len(text) {
		after = rune(text[pos])
	}
	return syntax.EmptyOpContext(before, after)&assertion != 0
}
