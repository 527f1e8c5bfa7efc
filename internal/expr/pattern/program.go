package pattern

// This file compiles the syntax tree of a regular expression to a program for the backtracking engine in Matcher.
// The code is pure.

import (
	"regexp/syntax"
	"slices"
	"strings"
	"unicode/utf8"
)

// maxProgramSize limits the patterns that are compiled to a program. It is a number of instructions, as estimated from
// the syntax tree. A program takes about 700 bytes for each.
const maxProgramSize = 2000

type opcode uint8

// The opcodes. In their descriptions, a name in backquotes is a field of instruction.
const (
	opMatch       opcode = iota // the match is complete
	opLiteral                   // match the text `literal`
	opExactCount                // match exactly `count` characters of `class`
	opUpToCount                 // match up to `count` characters of `class`, greedily
	opStar                      // match any number of characters of `class`, greedily
	opPlus                      // like opStar, but match at least one
	opLazyStar                  // like opStar, but match as few as possible
	opSplit                     // try `next`, and on failure `alt`
	opSaveCapture               // store the current position as the start or end of a capture group, at `captureIndex`
	opAssert                    // require that `assertion` holds at the current position
)

// An instruction is a node in the graph of a program. The opcode determines which of its operands are used.
type instruction struct {
	op        opcode
	assertion syntax.EmptyOp
	// needsChoicePoint is set if the engine must remember this instruction, to return to it after a later failure. It
	// then shortens a greedy repetition, or restores the previous value of a capture.
	needsChoicePoint    bool
	next, alt           *instruction
	firstBytes          *byteSet // the bytes with which a match from here can start
	class               *charClass
	literal             string
	count, captureIndex int
}

// A program is a pattern compiled to a graph of instructions. Every cycle in it consumes at least one character.
type program struct {
	start          *instruction
	firstMatchInst *instruction // the first instruction that tests the text, which skips any opSaveCapture at the start
	instructions   []*instruction

	prefix          []byte // every match starts with this text
	requiredLiteral []byte // every match contains this text

	// hasEmptyLoop is set if the pattern repeats something that can be empty, as (a*)* does. Such patterns are left to
	// package regexp, because this engine cannot reproduce which match regexp prefers.
	hasEmptyLoop bool
}

// newProgram compiles a pattern. It returns nil for one that is left to package regexp.
func newProgram(tree *syntax.Regexp) *program {
	if estimateSize(tree) > maxProgramSize {
		return nil
	}
	p := new(program)
	p.start = p.compile(tree, p.add(instruction{op: opMatch}), false)
	if p.hasEmptyLoop {
		return nil
	}
	for _, inst := range p.instructions {
		inst.computeFirstBytes()
		if inst.op == opUpToCount || inst.op == opStar || inst.op == opPlus {
			// Shortening a repetition can help only if what follows can start with one of the repeated characters.
			inst.needsChoicePoint = inst.class.firstBytes().intersects(inst.next.computeFirstBytes())
		}
	}
	p.firstMatchInst = p.start
	for p.firstMatchInst.op == opSaveCapture {
		p.firstMatchInst = p.firstMatchInst.next
	}
	p.prefix = []byte(p.firstMatchInst.literal)
	return p
}

func (p *program) add(inst instruction) *instruction {
	p.instructions = append(p.instructions, &inst)
	return &inst
}

var assertions = map[syntax.Op]syntax.EmptyOp{
	syntax.OpBeginLine: syntax.EmptyBeginLine, syntax.OpEndLine: syntax.EmptyEndLine,
	syntax.OpBeginText: syntax.EmptyBeginText, syntax.OpEndText: syntax.EmptyEndText,
	syntax.OpWordBoundary: syntax.EmptyWordBoundary, syntax.OpNoWordBoundary: syntax.EmptyNoWordBoundary,
}

// compile returns an instruction that matches tree and then continues with next. conditional is set if tree is inside
// an alternative or a repetition. Otherwise every match of the pattern passes through tree exactly once.
func (p *program) compile(tree *syntax.Regexp, next *instruction, conditional bool) *instruction {
	switch tree.Op {
	case syntax.OpEmptyMatch:
		return next
	case syntax.OpNoMatch:
		return p.add(instruction{op: opExactCount, class: newCharClass(nil), count: 1, next: next}) // No character is in an empty class.
	case syntax.OpCharClass, syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return p.add(instruction{op: opExactCount, class: singleCharClass(tree), count: 1, next: next})
	case syntax.OpLiteral:
		return p.compileLiteral(tree, next, conditional)
	case syntax.OpCapture:
		end := p.add(instruction{op: opSaveCapture, captureIndex: 2*tree.Cap + 1, needsChoicePoint: conditional, next: next})
		return p.add(instruction{op: opSaveCapture, captureIndex: 2 * tree.Cap, needsChoicePoint: conditional, next: p.compile(tree.Sub[0], end, conditional)})
	case syntax.OpConcat:
		for _, sub := range slices.Backward(tree.Sub) {
			next = p.compile(sub, next, conditional)
		}
		return next
	case syntax.OpAlternate:
		last := len(tree.Sub) - 1
		inst := p.compile(tree.Sub[last], next, true)
		for _, sub := range slices.Backward(tree.Sub[:last]) {
			inst = p.add(instruction{op: opSplit, next: p.compile(sub, next, true), alt: inst})
		}
		return inst
	case syntax.OpStar, syntax.OpPlus, syntax.OpQuest, syntax.OpRepeat:
		if inst := p.compileCharRepeat(tree, next); inst != nil {
			return inst
		}
		return p.compileRepeat(tree, next)
	}
	return p.add(instruction{op: opAssert, assertion: assertions[tree.Op], next: next})
}

func (p *program) compileLiteral(tree *syntax.Regexp, next *instruction, conditional bool) *instruction {
	text := string(tree.Rune)
	if tree.Flags&syntax.FoldCase != 0 || strings.ContainsRune(text, utf8.RuneError) { // More than one byte sequence matches such a literal.
		for _, r := range slices.Backward(tree.Rune) {
			next = p.add(instruction{op: opExactCount, class: classOfRune(r, tree.Flags), count: 1, next: next})
		}
		return next
	}
	if !conditional && len(text) > len(p.requiredLiteral) {
		p.requiredLiteral = []byte(text)
	}
	return p.add(instruction{op: opLiteral, literal: text, next: next})
}

// compileCharRepeat compiles the repetition of a single character or class, which has opcodes of its own. It
// returns nil if none of them applies.
func (p *program) compileCharRepeat(tree *syntax.Regexp, next *instruction) *instruction {
	minCount, maxCount := tree.Min, tree.Max // A maxCount of -1 means no limit.
	switch tree.Op {
	case syntax.OpStar:
		minCount, maxCount = 0, -1
	case syntax.OpPlus:
		minCount, maxCount = 1, -1
	case syntax.OpQuest:
		minCount, maxCount = 0, 1
	}
	c := singleCharClass(tree.Sub[0])
	lazy := tree.Flags&syntax.NonGreedy != 0
	switch {
	case c == nil, lazy && maxCount >= 0:
		return nil
	case lazy:
		next = p.add(instruction{op: opLazyStar, class: c, next: next})
	case maxCount < 0 && minCount == 1:
		return p.add(instruction{op: opPlus, class: c, next: next})
	case maxCount < 0:
		next = p.add(instruction{op: opStar, class: c, next: next})
	case maxCount > minCount:
		next = p.add(instruction{op: opUpToCount, class: c, count: maxCount - minCount, next: next})
	}
	if minCount == 0 {
		return next
	}
	return p.add(instruction{op: opExactCount, class: c, count: minCount, next: next})
}

// compileRepeat compiles any repetition, using opSplit.
func (p *program) compileRepeat(tree *syntax.Regexp, next *instruction) *instruction {
	if tree.Op == syntax.OpRepeat {
		return p.compile(tree.Simplify(), next, true)
	}
	split := p.add(instruction{op: opSplit})
	after := next
	if tree.Op != syntax.OpQuest {
		after = split
		p.hasEmptyLoop = p.hasEmptyLoop || !consumesText(tree.Sub[0])
	}
	body := p.compile(tree.Sub[0], after, true)
	split.next, split.alt = body, next
	if tree.Flags&syntax.NonGreedy != 0 {
		split.next, split.alt = next, body
	}
	if tree.Op == syntax.OpPlus {
		return body
	}
	return split
}

// consumesText reports whether every match of tree has at least one character.
func consumesText(tree *syntax.Regexp) bool {
	switch tree.Op {
	case syntax.OpLiteral, syntax.OpCharClass, syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return true
	case syntax.OpCapture, syntax.OpPlus, syntax.OpConcat:
		return slices.ContainsFunc(tree.Sub, consumesText)
	case syntax.OpRepeat:
		return tree.Min > 0 && consumesText(tree.Sub[0])
	case syntax.OpAlternate:
		return !slices.ContainsFunc(tree.Sub, func(sub *syntax.Regexp) bool { return !consumesText(sub) })
	}
	return false
}

// computeFirstBytes sets inst.firstBytes if necessary, and returns it.
func (inst *instruction) computeFirstBytes() *byteSet {
	if inst.firstBytes != nil {
		return inst.firstBytes
	}
	switch inst.op {
	case opMatch:
		inst.firstBytes = (*byteSet)(slices.Repeat([]bool{true}, len(byteSet{})))
	case opLiteral:
		inst.firstBytes = new(byteSet)
		inst.firstBytes[inst.literal[0]] = true
	case opExactCount, opPlus:
		inst.firstBytes = inst.class.firstBytes()
	case opUpToCount, opStar, opLazyStar:
		inst.firstBytes = inst.class.firstBytes()
		inst.firstBytes.addAll(inst.next.computeFirstBytes())
	case opSplit:
		inst.firstBytes = new(*inst.next.computeFirstBytes())
		inst.firstBytes.addAll(inst.alt.computeFirstBytes())
	case opSaveCapture, opAssert:
		inst.firstBytes = inst.next.computeFirstBytes()
		if inst.assertion == syntax.EmptyEndText {
			inst.firstBytes = &byteSet{endOfText: true} // No byte may follow. A byteSet has one extra element, for the end of the text.
		}
	}
	return inst.firstBytes
}
