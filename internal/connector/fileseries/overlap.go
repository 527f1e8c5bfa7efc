package fileseries

import (
	"regexp/syntax"
	"slices"
	"strings"
)

// Meets reports whether a regular expression overlaps a series, the set of file names that a sink's name template can
// produce. They overlap if expr matches the start of any such name. weir uses Meets to find patterns in a pipeline that
// would match a sink's own outputs. The word boundaries \b and \B in expr are ignored, so Meets may report an overlap
// that they would rule out.
func (s Series) Meets(expr string) bool {
	namesProg, exprProg := compileProgram(s.nameRegexp().String()), compileProgram("(?:"+expr+")(?s:.*)")
	if namesProg == nil || exprProg == nil {
		return false
	}
	// Intersect the two automata: search all pairs of instructions that the same text can lead to, for a pair in which
	// both match.
	type statePair struct {
		pc    [2]uint32 // the instruction index in each program
		atEnd bool      // a $ has been passed, so no more text may follow
	}
	visited := make(map[statePair]bool)
	var reachesMatch func(statePair) bool
	reachesMatch = func(p statePair) bool {
		if visited[p] {
			return false
		}
		visited[p] = true
		a, b := &namesProg.Inst[p.pc[0]], &exprProg.Inst[p.pc[1]]
		// First follow any instruction that consumes no text, in one program at a time.
		for side, inst := range []*syntax.Inst{a, b} {
			next, alternative := p, p
			next.pc[side] = inst.Out
			alternative.pc[side] = inst.Arg
			switch inst.Op {
			case syntax.InstAlt, syntax.InstAltMatch:
				return reachesMatch(next) || reachesMatch(alternative)
			case syntax.InstCapture, syntax.InstNop:
				return reachesMatch(next)
			case syntax.InstEmptyWidth:
				next.atEnd = p.atEnd || syntax.EmptyOp(inst.Arg)&(syntax.EmptyEndText|syntax.EmptyEndLine) != 0
				return reachesMatch(next)
			}
		}
		if a.Op == syntax.InstMatch && b.Op == syntax.InstMatch {
			return true
		}
		// Otherwise both programs must consume the same character. An instruction's Rune lists the endpoints of the character
		// ranges that it accepts, and two ranges overlap exactly if one of them contains an endpoint of the other.
		overlap := slices.ContainsFunc(a.Rune, b.MatchRune) || slices.ContainsFunc(b.Rune, a.MatchRune)
		return overlap && !p.atEnd && reachesMatch(statePair{pc: [2]uint32{a.Out, b.Out}})
	}
	return reachesMatch(statePair{pc: [2]uint32{uint32(namesProg.Start), uint32(exprProg.Start)}})
}

// compileProgram compiles a regular expression into its instructions. It returns nil if the expression is invalid.
func compileProgram(expr string) *syntax.Prog {
	re, err := syntax.Parse(expr, syntax.Perl)
	if err != nil {
		return nil
	}
	prog, _ := syntax.Compile(re.Simplify()) // Compile never fails.
	return prog
}

// Typical returns a copy of the series with sample values: its template has the fixed text "x" in place of {node} and
// of each {json:PATH}, the placeholder for a field of the line. Those placeholders could expand to almost anything, and
// so make the series overlap almost any expression. An overlap with the copy, in contrast, does not require a node or a
// field to have some unusual value.
func (s Series) Typical() Series {
	tokens := tokenize(s.Name)
	for i, t := range tokens {
		if isFieldPlaceholder(t) || t == nodePlaceholder {
			tokens[i] = "x"
		}
	}
	s.Name = strings.Join(tokens, "")
	return s
}
