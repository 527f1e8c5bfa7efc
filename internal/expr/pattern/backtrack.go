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
	pos    int // the text position after inst; for opSaveCapture, the capture's previous value
	minPos int // for a greedy repetition, the earliest position at which it may end
}

// matchAt is the backtracking regex engine. It returns the end of the match that starts exactly at text[pos], or -1 if
// there is none. To prevent exponential time, a search has a budget of steps, m.stepsLeft, from which each instruction and
// each byte that it consumes deducts one. If the budget runs out, matchAt also returns -1, and m.stepsLeft is negative.
//
// The pattern is compiled into a program of instructions. matchAt follows them, and pushes a choicePoint wherever an
// alternative remains. A repetition of a single character class consumes its entire run of characters in one instruction,
// and needs only one choicePoint. Each instruction lists in firstBytes the bytes with which a match from it can start, so
// alternatives that cannot match are skipped.
func (m *Matcher) matchAt(text []byte, pos int) int {
	m.choicePoints = m.choicePoints[:0]
	for inst := m.program.start; inst != nil; {
		startPos, ok := pos, true
		switch inst.op {
		case opMatch:
			return pos
		case opLiteral:
			pos += len(inst.literal)
			ok = pos <= len(text) && text[startPos] == inst.literal[0] && (pos == startPos+1 || string(text[startPos:pos]) == inst.literal)
		case opExactCount: // exactly inst.count characters of a class
			var count int
			pos, count = inst.class.matchUpTo(text, pos, inst.count)
			ok = count == inst.count
		case opUpToCount: // at most inst.count characters, greedily
			pos, _ = inst.class.matchUpTo(text, pos, inst.count)
			m.pushGreedyChoice(inst, startPos, pos)
		case opStar:
			pos = inst.class.matchRun(text, pos)
			m.pushGreedyChoice(inst, startPos, pos)
		case opPlus:
			pos = inst.class.matchRun(text, pos)
			ok = pos > startPos
			m.pushGreedyChoice(inst, startPos+1, pos)
		case opLazyStar: // *?, which first matches nothing
			m.pushChoice(choicePoint{inst: inst, pos: pos})
		case opSplit: // an alternation: try inst.next first, and inst.alt if that fails
			if !inst.next.firstBytes.containsByteAt(text, pos) {
				inst = inst.alt
				m.stepsLeft--
				continue
			}
			if inst.alt.firstBytes.containsByteAt(text, pos) {
				m.pushChoice(choicePoint{inst: inst, pos: pos})
			}
		case opSaveCapture: // the start or end of a capture group
			if inst.needsChoicePoint { // set if backtracking must restore the capture's previous value
				m.pushChoice(choicePoint{inst: inst, pos: m.captures[inst.captureIndex]})
			}
			m.captures[inst.captureIndex] = pos
		case opAssert:
			ok = assertionHolds(inst.assertion, text, pos)
		}
		m.stepsLeft -= int64(1 + pos - startPos)
		switch {
		case m.stepsLeft < 0:
			return -1
		case ok:
			inst = inst.next
		default:
			inst, pos = m.backtrack(text)
		}
	}
	return -1
}

// pushGreedyChoice records that a greedy repetition has reached pos, and could end as early as minPos instead.
// inst.needsChoicePoint is false if ending earlier cannot help, because the rest of the pattern cannot start with any of the
// repeated characters.
func (m *Matcher) pushGreedyChoice(inst *instruction, minPos, pos int) {
	if inst.needsChoicePoint && pos > minPos {
		m.pushChoice(choicePoint{inst: inst, pos: pos, minPos: minPos})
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
		case opSaveCapture:
			m.captures[c.inst.captureIndex] = c.pos
		case opSplit:
			m.choicePoints = m.choicePoints[:len(m.choicePoints)-1]
			return c.inst.alt, c.pos
		case opLazyStar:
			c.pos, moved = c.extendLazy(text)
			m.stepsLeft -= int64(c.pos - before)
		default:
			c.pos, moved = c.shrinkGreedy(text) // The bytes that are given back cost no steps: matchAt deducted them when it consumed them.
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
		// Look up an ASCII byte in the class's table, and decode any other character.
		if b := text[pos]; b < utf8.RuneSelf && class.matchesByte[b] {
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

// assertionHolds evaluates a zero-width assertion such as ^ or \b at pos.
func assertionHolds(assertion syntax.EmptyOp, text []byte, pos int) bool {
	before, after := rune(-1), rune(-1) // -1 stands for the start or end of the text.
	if pos > 0 {
		before, _ = utf8.DecodeLastRune(text[:pos])
	}
	if pos < len(text) {
		after, _ = utf8.DecodeRune(text[pos:])
	}
	return syntax.EmptyOpContext(asASCIIWord(before), asASCIIWord(after))&assertion != 0
}
