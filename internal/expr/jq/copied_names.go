package jq

import "github.com/itchyny/gojq"

// CopiedNames returns, by the name of a member that filter sets, the names of the members whose values it may copy there, as in
// {when: .order.time} or .when = .time. The name "" stands for an entire output, as in select(.paid) | .time.
func CopiedNames(filter string) map[string][]string {
	q, err := gojq.Parse(filter)
	if err != nil || len(filter) > maxFilterBytes {
		return nil
	}
	sources := map[string][]string{"": copiedNamesOf(q)}
	walkSyntax(q, func(node any) {
		switch node := node.(type) {
		case *gojq.ObjectKeyVal:
			if name, isConstant := constantKey(node); isConstant && node.Val != nil {
				sources[name] = append(sources[name], copiedNamesOf(node.Val)...)
			}
		case *gojq.Query:
			if node.Op == gojq.OpAssign || node.Op == gojq.OpUpdateAlt {
				for _, name := range copiedNamesOf(node.Left) {
					sources[name] = append(sources[name], copiedNamesOf(node.Right)...)
				}
			}
		}
	})
	return sources
}

// copiedNamesOf returns the names of the members whose values, or whose elements, q may output without computing with them.
func copiedNamesOf(q *gojq.Query) []string {
	switch {
	case q == nil:
		return nil
	case q.Op == gojq.OpPipe:
		return copiedNamesOf(q.Right)
	case q.Op == gojq.OpComma, q.Op == gojq.OpAlt:
		return append(copiedNamesOf(q.Left), copiedNamesOf(q.Right)...)
	case q.Term == nil:
		return nil
	}
	t := q.Term
	for i := len(t.SuffixList) - 1; i >= 0; i-- {
		if index := t.SuffixList[i].Index; index != nil {
			if name, isName := constantName(index); isName {
				return []string{name}
			}
		}
	}
	switch t.Type {
	case gojq.TermTypeIndex:
		if name, isName := constantName(t.Index); isName {
			return []string{name}
		}
	case gojq.TermTypeQuery:
		return copiedNamesOf(t.Query)
	case gojq.TermTypeArray:
		return copiedNamesOf(t.Array.Query)
	case gojq.TermTypeIf:
		names := append(copiedNamesOf(t.If.Then), copiedNamesOf(t.If.Else)...)
		for _, branch := range t.If.Elif {
			names = append(names, copiedNamesOf(branch.Then)...)
		}
		return names
	}
	return nil
}
