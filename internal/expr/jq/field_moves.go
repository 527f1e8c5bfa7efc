package jq

// A function gets the type of a column by its name. This file finds the fields of a line whose values a filter may output under
// another name, or compute with. Like the analysis in field_reads.go, it gives up on any construct that it does not recognize.

import "github.com/itchyny/gojq"

// MovedFields returns the top-level fields whose values may affect an output of filter, other than by staying in a field of
// the same name or by deciding a condition. isKnown is false if that may be true of any field.
func MovedFields(filter string) (names []string, isKnown bool) {
	q, err := gojq.Parse(filter)
	if err != nil || len(filter) > maxFilterBytes {
		return nil, false
	}
	m := moveAnalyzer{readAnalyzer{FieldUsage{Known: true}}}
	walkSyntax(q, func(node any) {
		_, isDefinition := node.(*gojq.FuncDef) // A definition may replace select.
		m.moved.markUnknownUnless(!isDefinition)
	})
	m.visitQuery(q)
	return m.moved.Fields, m.moved.Known
}

// A moveAnalyzer follows the line through a filter. Each visit method takes an expression whose input is the line, and reports
// whether its outputs may still have fields of the line.
type moveAnalyzer struct {
	moved readAnalyzer // visits each expression that does not keep the fields in place
}

func (m *moveAnalyzer) visitQuery(q *gojq.Query) (keepsFields bool) {
	if q.Term != nil && len(q.Term.SuffixList) == 0 {
		return m.visitTerm(q.Term)
	}
	switch q.Op {
	case gojq.OpPipe:
		if len(q.Patterns) > 0 { // In "LEFT as $x | RIGHT", both sides get the line.
			m.moved.visitOperands(q.Left)
			return m.visitQuery(q.Right)
		}
		return m.visitQuery(q.Left) && m.visitQuery(q.Right)
	case gojq.OpAdd, gojq.OpComma:
		left, right := m.visitQuery(q.Left), m.visitQuery(q.Right)
		return left || right
	case gojq.OpAssign:
		m.moved.visitOperands(q.Right)
	case gojq.OpModify: // The right side gets only the value of the left.
		m.moved.visitOperands(q.Left)
	case gojq.OpUpdateAdd, gojq.OpUpdateSub, gojq.OpUpdateMul, gojq.OpUpdateDiv, gojq.OpUpdateMod, gojq.OpUpdateAlt:
		m.moved.visitOperands(q.Left, q.Right)
	default:
		m.moved.visitOperands(q)
		return false
	}
	return true
}

func (m *moveAnalyzer) visitTerm(t *gojq.Term) (keepsFields bool) {
	switch {
	case t.Type == gojq.TermTypeIdentity:
	case t.Type == gojq.TermTypeFunc && (t.Func.Name == "select" || t.Func.Name == "del"):
	case t.Type == gojq.TermTypeQuery:
		return m.visitQuery(t.Query)
	case t.Type == gojq.TermTypeObject:
		for _, kv := range t.Object.KeyVals {
			name, isConstant := constantKey(kv)
			if kv.Val == nil { // {a} is short for {a: .a}.
				m.moved.markUnknownUnless(isConstant)
			} else if field, isField := topLevelField(kv.Val); !isConstant || !isField || field != name {
				m.moved.visitOperands(kv.Val)
			}
		}
	case t.Type == gojq.TermTypeIf:
		m.visitQuery(t.If.Then)
		for _, branch := range t.If.Elif {
			m.visitQuery(branch.Then)
		}
		if t.If.Else != nil {
			m.visitQuery(t.If.Else)
		}
	default:
		m.moved.visitOperands(&gojq.Query{Term: t})
		return false
	}
	return true
}
