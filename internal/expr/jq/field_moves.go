package jq

// A step passes on the buffers and the types of the fields that it only copies. This file finds the fields whose values a filter
// may look at instead. Like the analysis in field_reads.go, it gives up on any construct that it does not recognize.

import "github.com/itchyny/gojq"

// InspectedFields returns the top-level fields of a line whose values may affect a filter in any way but by being copied to its
// output. isKnown is false if that may be any field.
func InspectedFields(filter string) (names []string, isKnown bool) {
	return (&moveAnalyzer{isLastStage: true}).analyze(filter)
}

func (m *moveAnalyzer) analyze(filter string) (names []string, isKnown bool) {
	q, err := gojq.Parse(filter)
	if err != nil || len(filter) > maxFilterBytes {
		return nil, false
	}
	m.moved.Known = true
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

	isLastStage bool // no later expression gets the outputs of the current one
}

// inspect visits expressions that get the line, and whose outputs decide what happens to it.
func (m *moveAnalyzer) inspect(queries ...*gojq.Query) {
	m.moved.visitOperands(queries...)
}

// inspectPath is inspect for a path that is assigned or deleted. An entire field is not looked at.
func (m *moveAnalyzer) inspectPath(path *gojq.Query) {
	if path.Op == gojq.OpComma {
		m.inspectPath(path.Left)
		m.inspectPath(path.Right)
	} else if _, isField := topLevelField(path); !isField {
		m.inspect(path)
	}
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
		isLastStage := m.isLastStage
		m.isLastStage = false
		keepsFields = m.visitQuery(q.Left)
		m.isLastStage = isLastStage
		return keepsFields && m.visitQuery(q.Right)
	case gojq.OpAdd, gojq.OpComma:
		left, right := m.visitQuery(q.Left), m.visitQuery(q.Right)
		return left || right
	case gojq.OpAssign:
		m.inspectPath(q.Left)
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
	case t.Type == gojq.TermTypeFunc && t.Func.Name == "select":
		m.inspect(t.Func.Args...)
	case t.Type == gojq.TermTypeFunc && t.Func.Name == "del":
		for _, path := range t.Func.Args {
			m.inspectPath(path)
		}
	case t.Type == gojq.TermTypeQuery:
		return m.visitQuery(t.Query)
	case t.Type == gojq.TermTypeObject:
		for _, kv := range t.Object.KeyVals {
			name, isConstant := constantKey(kv)
			m.moved.markUnknownUnless(isConstant) // The name may be computed from any field.
			if kv.Val == nil {                    // {a} is short for {a: .a}.
				m.moved.markUnknownUnless(isConstant)
			} else if field, isField := topLevelField(kv.Val); !isConstant || !isField || field != name && !m.isLastStage {
				m.moved.visitOperands(kv.Val)
			}
		}
	case t.Type == gojq.TermTypeIf:
		m.inspect(t.If.Cond)
		m.visitQuery(t.If.Then)
		for _, branch := range t.If.Elif {
			m.inspect(branch.Cond)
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
