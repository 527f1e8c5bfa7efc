package pattern

// This file is pure: it compiles a pattern for the backtracking search.

import (
	"regexp/syntax"
	"slices"
	"strings"
	"unicode/utf8"
)

// sizeMax is the largest pattern that gets a program, which takes some 700 bytes for each unit of size.
const sizeMax = 2000

type operation uint8

const (
	opMatch   operation = iota // The match is complete.
	opLiteral                  // takes literal
	opCount                    // takes exactly count characters of class
	opUpTo                     // takes up to count characters of class, as many as possible
	opStar                     // takes any number of characters of class, as many as possible
	opPlus                     // is opStar, but takes at least one
	opLazy                     // is opStar, but takes as few as possible
	opSplit                    // tries next, and then other
	opSave                     // notes the position in slot
	opAssert                   // needs a position that has the property assertion
)

// A node is an instruction of a program.
type node struct {
	op        operation
	assertion syntax.EmptyOp
	// undo says that a failure must come back here. A run then gives back a character, and a group forgets its position.
	undo        bool
	next, other *node
	first       *byteSet
	class       *class
	literal     string
	count, slot int
}

// A program is a pattern as a graph of nodes. Each cycle in it takes at least one character.
type program struct {
	start *node
	head  *node // the first node that is no opSave
	nodes []*node

	prefix   []byte // Each match begins with it.
	required []byte // Each match contains it.

	// emptyLoop says that the pattern repeats what can be empty, as (a*)* does. Only package regexp knows which match it prefers then.
	emptyLoop bool
}

// newProgram returns nil for a pattern that is left to package regexp.
func newProgram(tree *syntax.Regexp) *program {
	if size(tree) > sizeMax {
		return nil
	}
	p := new(program)
	p.start = p.compile(tree, p.add(node{op: opMatch}), false)
	if p.emptyLoop {
		return nil
	}
	for _, n := range p.nodes {
		n.findFirst()
		if n.op == opUpTo || n.op == opStar || n.op == opPlus {
			n.undo = n.class.first().meets(n.next.findFirst())
		}
	}
	p.head = p.start
	for p.head.op == opSave {
		p.head = p.head.next
	}
	p.prefix = []byte(p.head.literal)
	return p
}

func (p *program) add(n node) *node {
	p.nodes = append(p.nodes, &n)
	return &n
}

var assertions = map[syntax.Op]syntax.EmptyOp{
	syntax.OpBeginLine: syntax.EmptyBeginLine, syntax.OpEndLine: syntax.EmptyEndLine,
	syntax.OpBeginText: syntax.EmptyBeginText, syntax.OpEndText: syntax.EmptyEndText,
	syntax.OpWordBoundary: syntax.EmptyWordBoundary, syntax.OpNoWordBoundary: syntax.EmptyNoWordBoundary,
}

// compile returns a node that matches tree and goes on with next. Unless tree is optional, each match passes it exactly once.
func (p *program) compile(tree *syntax.Regexp, next *node, optional bool) *node {
	switch tree.Op {
	case syntax.OpEmptyMatch:
		return next
	case syntax.OpNoMatch:
		return p.add(node{op: opCount, class: newClass(nil), count: 1, next: next})
	case syntax.OpCharClass, syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return p.add(node{op: opCount, class: classOf(tree), count: 1, next: next})
	case syntax.OpLiteral:
		return p.literal(tree, next, optional)
	case syntax.OpCapture:
		end := p.add(node{op: opSave, slot: 2*tree.Cap + 1, undo: optional, next: next})
		return p.add(node{op: opSave, slot: 2 * tree.Cap, undo: optional, next: p.compile(tree.Sub[0], end, optional)})
	case syntax.OpConcat:
		for _, sub := range slices.Backward(tree.Sub) {
			next = p.compile(sub, next, optional)
		}
		return next
	case syntax.OpAlternate:
		last := len(tree.Sub) - 1
		n := p.compile(tree.Sub[last], next, true)
		for _, sub := range slices.Backward(tree.Sub[:last]) {
			n = p.add(node{op: opSplit, next: p.compile(sub, next, true), other: n})
		}
		return n
	case syntax.OpStar, syntax.OpPlus, syntax.OpQuest, syntax.OpRepeat:
		if n := p.run(tree, next); n != nil {
			return n
		}
		return p.repeat(tree, next)
	}
	return p.add(node{op: opAssert, assertion: assertions[tree.Op], next: next})
}

func (p *program) literal(tree *syntax.Regexp, next *node, optional bool) *node {
	text := string(tree.Rune)
	if tree.Flags&syntax.FoldCase != 0 || strings.ContainsRune(text, utf8.RuneError) { // Other bytes match too.
		for _, r := range slices.Backward(tree.Rune) {
			next = p.add(node{op: opCount, class: classOfRune(r, tree.Flags), count: 1, next: next})
		}
		return next
	}
	if !optional && len(text) > len(p.required) {
		p.required = []byte(text)
	}
	return p.add(node{op: opLiteral, literal: text, next: next})
}

// run compiles the repetition of a single character. It returns nil if no operation does that.
func (p *program) run(tree *syntax.Regexp, next *node) *node {
	least, most := tree.Min, tree.Max
	switch tree.Op {
	case syntax.OpStar:
		least, most = 0, -1
	case syntax.OpPlus:
		least, most = 1, -1
	case syntax.OpQuest:
		least, most = 0, 1
	}
	c := classOf(tree.Sub[0])
	lazy := tree.Flags&syntax.NonGreedy != 0
	switch {
	case c == nil, lazy && most >= 0:
		return nil
	case lazy:
		next = p.add(node{op: opLazy, class: c, next: next})
	case most < 0 && least == 1:
		return p.add(node{op: opPlus, class: c, next: next})
	case most < 0:
		next = p.add(node{op: opStar, class: c, next: next})
	case most > least:
		next = p.add(node{op: opUpTo, class: c, count: most - least, next: next})
	}
	if least == 0 {
		return next
	}
	return p.add(node{op: opCount, class: c, count: least, next: next})
}

// repeat compiles any repetition.
func (p *program) repeat(tree *syntax.Regexp, next *node) *node {
	if tree.Op == syntax.OpRepeat {
		return p.compile(tree.Simplify(), next, true)
	}
	split := p.add(node{op: opSplit})
	after := next
	if tree.Op != syntax.OpQuest {
		after = split
		p.emptyLoop = p.emptyLoop || !takesText(tree.Sub[0])
	}
	body := p.compile(tree.Sub[0], after, true)
	split.next, split.other = body, next
	if tree.Flags&syntax.NonGreedy != 0 {
		split.next, split.other = next, body
	}
	if tree.Op == syntax.OpPlus {
		return body
	}
	return split
}

// takesText reports whether each match of tree has at least one character.
func takesText(tree *syntax.Regexp) bool {
	switch tree.Op {
	case syntax.OpLiteral, syntax.OpCharClass, syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return true
	case syntax.OpCapture, syntax.OpPlus, syntax.OpConcat:
		return slices.ContainsFunc(tree.Sub, takesText)
	case syntax.OpRepeat:
		return tree.Min > 0 && takesText(tree.Sub[0])
	case syntax.OpAlternate:
		return !slices.ContainsFunc(tree.Sub, func(sub *syntax.Regexp) bool { return !takesText(sub) })
	}
	return false
}

// findFirst sets n.first, and returns it.
func (n *node) findFirst() *byteSet {
	if n.first != nil {
		return n.first
	}
	switch n.op {
	case opMatch:
		n.first = (*byteSet)(slices.Repeat([]bool{true}, len(byteSet{})))
	case opLiteral:
		n.first = new(byteSet)
		n.first[n.literal[0]] = true
	case opCount, opPlus:
		n.first = n.class.first()
	case opUpTo, opStar, opLazy:
		n.first = n.class.first()
		n.first.add(n.next.findFirst())
	case opSplit:
		n.first = new(*n.next.findFirst())
		n.first.add(n.other.findFirst())
	case opSave, opAssert:
		n.first = n.next.findFirst()
		if n.assertion == syntax.EmptyEndText {
			n.first = &byteSet{endOfText: true}
		}
	}
	return n.first
}
