package pattern

import (
	"regexp/syntax"
	"unicode/utf8"
)

// choicesMax bounds the memory of a search, at 24 bytes for each choice.
const choicesMax = 1 << 12

// A choice is a place to which a search returns after a failure.
type choice struct {
	node *node
	at   int // where the search left the node, or for opSave the old value of the slot
	from int // the least position to which a run can give back
}

// attempt returns the end of the match that begins at text[at]. It returns -1 if there is none, or if the steps are used up.
func (m *Matcher) attempt(text []byte, at int) int {
	m.choices = m.choices[:0]
	for n := m.program.start; n != nil; {
		from, ok := at, true
		switch n.op {
		case opMatch:
			return at
		case opLiteral:
			at += len(n.literal)
			ok = at <= len(text) && text[from] == n.literal[0] && (at == from+1 || string(text[from:at]) == n.literal)
		case opCount:
			var count int
			at, count = n.class.take(text, at, n.count)
			ok = count == n.count
		case opUpTo:
			at, _ = n.class.take(text, at, n.count)
			m.ran(n, from, at)
		case opStar:
			at = n.class.span(text, at)
			m.ran(n, from, at)
		case opPlus:
			at = n.class.span(text, at)
			ok = at > from
			m.ran(n, from+1, at)
		case opLazy:
			m.push(choice{node: n, at: at})
		case opSplit:
			if !n.next.first.admits(text, at) {
				n = n.other
				m.steps--
				continue
			}
			if n.other.first.admits(text, at) {
				m.push(choice{node: n, at: at})
			}
		case opSave:
			if n.undo {
				m.push(choice{node: n, at: m.slots[n.slot]})
			}
			m.slots[n.slot] = at
		case opAssert:
			ok = holds(n.assertion, text, at)
		}
		m.steps -= int64(1 + at - from)
		switch {
		case m.steps < 0:
			return -1
		case ok:
			n = n.next
		default:
			n, at = m.backtrack(text)
		}
	}
	return -1
}

// ran notes that a run has reached at, and could have ended as early as from.
func (m *Matcher) ran(n *node, from, at int) {
	if n.undo && at > from {
		m.push(choice{node: n, at: at, from: from})
	}
}

func (m *Matcher) push(c choice) {
	if len(m.choices) == choicesMax {
		m.steps = -1
		return
	}
	m.choices = append(m.choices, c)
}

// backtrack returns where the search goes on after a failure. The node is nil if all choices have failed.
func (m *Matcher) backtrack(text []byte) (*node, int) {
	for ; len(m.choices) > 0; m.choices = m.choices[:len(m.choices)-1] {
		c := &m.choices[len(m.choices)-1]
		before, moved := c.at, false
		switch c.node.op {
		case opSave:
			m.slots[c.node.slot] = c.at
		case opSplit:
			m.choices = m.choices[:len(m.choices)-1]
			return c.node.other, c.at
		case opLazy:
			c.at, moved = c.takeMore(text)
			m.steps -= int64(c.at - before)
		default:
			c.at, moved = c.giveBack(text) // The run has paid for these bytes.
		}
		if moved {
			return c.node.next, c.at
		}
	}
	return nil, 0
}

// takeMore extends a lazy run to the next position at which the rest could match.
func (c *choice) takeMore(text []byte) (at int, ok bool) {
	class, rest := c.node.class, c.node.next.first
	for at = c.at; at < len(text); {
		if b := text[at]; b < utf8.RuneSelf && class.sure[b] {
			at++
		} else if size := class.width(text, at); size > 0 {
			at += size
		} else {
			break
		}
		if rest.admits(text, at) {
			return at, true
		}
	}
	return at, false
}

// giveBack shortens a greedy run to the next position at which the rest could match.
func (c *choice) giveBack(text []byte) (at int, ok bool) {
	rest := c.node.next.first
	for at = c.at; at > c.from; {
		size := 1
		if text[at-1] >= utf8.RuneSelf {
			_, size = utf8.DecodeLastRune(text[:at])
		}
		at -= size
		if rest[text[at]] {
			return at, at >= c.from
		}
	}
	return at, false
}

// holds needs to decode nothing, since only ASCII ends a line or is part of a word.
func holds(assertion syntax.EmptyOp, text []byte, at int) bool {
	before, after := rune(-1), rune(-1)
	if at > 0 {
		before = rune(text[at-1])
	}
	if at < len(text) {
		after = rune(text[at])
	}
	return syntax.EmptyOpContext(before, after)&assertion != 0
}
