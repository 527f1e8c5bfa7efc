package fileseries

import (
	"regexp/syntax"
	"slices"
	"strings"
)

// Meets reports whether a regular expression matches the start of a name that the series may give. It takes \b and \B for true.
func (s Series) Meets(expr string) bool {
	ours, theirs := program(s.pattern().String()), program("(?:"+expr+")(?s:.*)")
	if ours == nil || theirs == nil {
		return false
	}
	// The search visits each pair of instructions that one text can lead to.
	type pair struct {
		at    [2]uint32
		ended bool // A $ was passed.
	}
	seen := make(map[pair]bool)
	var reaches func(pair) bool
	reaches = func(p pair) bool {
		if seen[p] {
			return false
		}
		seen[p] = true
		a, b := &ours.Inst[p.at[0]], &theirs.Inst[p.at[1]]
		for side, inst := range []*syntax.Inst{a, b} {
			next, other := p, p
			next.at[side] = inst.Out
			other.at[side] = inst.Arg
			switch inst.Op {
			case syntax.InstAlt, syntax.InstAltMatch:
				return reaches(next) || reaches(other)
			case syntax.InstCapture, syntax.InstNop:
				return reaches(next)
			case syntax.InstEmptyWidth:
				next.ended = p.ended || syntax.EmptyOp(inst.Arg)&(syntax.EmptyEndText|syntax.EmptyEndLine) != 0
				return reaches(next)
			}
		}
		if a.Op == syntax.InstMatch && b.Op == syntax.InstMatch {
			return true
		}
		shared := slices.ContainsFunc(a.Rune, b.MatchRune) || slices.ContainsFunc(b.Rune, a.MatchRune) // Ranges that overlap share a bound.
		return shared && !p.ended && reaches(pair{at: [2]uint32{a.Out, b.Out}})
	}
	return reaches(pair{at: [2]uint32{uint32(ours.Start), uint32(theirs.Start)}})
}

// program returns nil for a wrong expression.
func program(expr string) *syntax.Prog {
	re, err := syntax.Parse(expr, syntax.Perl)
	if err != nil {
		return nil
	}
	prog, _ := syntax.Compile(re.Simplify()) // It never fails.
	return prog
}

// Typical returns the series of one ordinary value of each field, on one node. What meets that is not about particular values.
func (s Series) Typical() Series {
	all := tokens(s.Name)
	for i, t := range all {
		if isField(t) || t == node {
			all[i] = "x"
		}
	}
	s.Name = strings.Join(all, "")
	return s
}
