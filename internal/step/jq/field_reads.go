package jq

// This file determines which top-level fields of a line a jq filter depends on, so that the others need not be
// read, decoded or sent. The analysis is conservative: any construct that it does not recognize counts as reading
// the entire line.

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/itchyny/gojq"
)

// FieldUsage is the set of fields that filters need from a line that is a JSON object.
type FieldUsage struct {
	// Known is set if the analysis succeeded: the outputs and errors depend only on Fields. If it is false, ignore the
	// other fields of FieldUsage.
	Known  bool
	Fields []string
	// Passes is set if a filter passes the line through: its output is the line itself, at most once, as with select.
	Passes bool
	// Merges is set if a filter may merge objects within Fields, with + or *. The order of a merged object's members depends
	// on the entire line. That is because the gojq interpreter keeps objects in Go maps, which have no order, so weir guesses
	// the order from where each name occurs in the input line.
	Merges bool
}

// analyzableBuiltins lists the builtins that read only their input and arguments, and that build no objects. Like
// merging, building an object other than a literal makes the order of its members depend on the entire line.
// _each_ and _each_or_none_ are the internal names of .[] and .[]?.
const analyzableBuiltins = `select empty error not length utf8bytelength type tostring tonumber tojson values nulls numbers strings
	ascii_downcase ascii_upcase startswith endswith ltrimstr rtrimstr trim ltrim rtrim contains inside index rindex split splits join
	test sub gsub scan explode implode floor ceil round sqrt pow log log2 log10 exp fabs abs has keys IN any all map first last limit
	range min max min_by max_by sort sort_by unique unique_by group_by reverse flatten
	fromdate todate fromdateiso8601 todateiso8601 strftime strptime mktime gmtime now _each_ _each_or_none_`

// Reads returns which fields the filters of p need from a line.
func (p *Program) Reads() FieldUsage {
	r := readAnalyzer{FieldUsage{Known: true}}
	for _, f := range p.filters {
		q, err := gojq.Parse(f.text) // Parse again, because Compile has rewritten its own tree.
		if err != nil {
			return FieldUsage{}
		}
		r.checkConstructs(q)
		if r.visitQuery(q) {
			r.Passes = true
			// The line may be output at most once. evalOne is set on a compiled filter that has at most one output.
			r.markUnknownUnless(f.compiled != nil && f.compiled.evalOne != nil)
		}
	}
	return r.FieldUsage
}

// A readAnalyzer tracks where the input line flows within a filter. Each visit method takes an expression whose
// input is the line. Those with a result report whether the output is also the line.
type readAnalyzer struct{ FieldUsage }

// markUnknownUnless marks the result as unknown unless cond is true.
func (r *readAnalyzer) markUnknownUnless(cond bool) { r.Known = r.Known && cond }

// checkConstructs marks the result as unknown if any construct in q, at any depth, may depend on the entire line.
func (r *readAnalyzer) checkConstructs(q *gojq.Query) {
	builtins := strings.Fields(analyzableBuiltins)
	numObjectLiterals := 0
	walkSyntax(q, func(node any) {
		switch node := node.(type) {
		case *gojq.FuncDef, *gojq.PatternObject:
			r.markUnknownUnless(false)
		case *gojq.Func:
			r.markUnknownUnless(isVariable(node.Name) || slices.Contains(builtins, node.Name))
		case *gojq.Object:
			numObjectLiterals++
			var names []string
			for _, kv := range node.KeyVals {
				name, isConstant := constantKey(kv)
				// A key must be constant and unique. metaFuncName is the internal name of $meta, the record's metadata.
				r.markUnknownUnless(isConstant && kv.Key != metaFuncName && !slices.Contains(names, name))
				names = append(names, name)
			}
		case *gojq.Query:
			r.checkOperator(node)
		}
	})
	// Merging two object literals builds an object that matches neither, so its order depends on the entire line.
	r.markUnknownUnless(!r.Merges || numObjectLiterals <= 1)
}

func isVariable(name string) bool { return strings.HasPrefix(name, "$") && name != metaFuncName }

// checkOperator records whether an operator may merge objects, and rejects assignments.
func (r *readAnalyzer) checkOperator(q *gojq.Query) {
	scalar := func(q *gojq.Query) bool {
		return bareTerm(q, gojq.TermTypeNumber) != nil || bareTerm(q, gojq.TermTypeString) != nil
	}
	switch q.Op {
	case gojq.OpAdd, gojq.OpMul:
		r.Merges = r.Merges || !scalar(q.Left) && !scalar(q.Right)
	case gojq.OpPipe, gojq.OpComma, gojq.OpSub, gojq.OpDiv, gojq.OpMod, gojq.OpAnd, gojq.OpOr, gojq.OpAlt,
		gojq.OpEq, gojq.OpNe, gojq.OpGt, gojq.OpLt, gojq.OpGe, gojq.OpLe:
	default:
		r.markUnknownUnless(q.Term != nil)
	}
}

// visitOperands visits expressions whose outputs may be used in any way, so none of them may output the line
// itself. It skips nil expressions.
func (r *readAnalyzer) visitOperands(queries ...*gojq.Query) {
	for _, q := range queries {
		r.markUnknownUnless(q == nil || !r.visitQuery(q))
	}
}

func (r *readAnalyzer) visitQuery(q *gojq.Query) (isLine bool) {
	switch {
	case q.Term != nil:
		isLine = r.visitTerm(q.Term)
		for _, s := range q.Term.SuffixList {
			r.markUnknownUnless(!isLine || !s.Iter)
			if s.Index != nil {
				r.visitIndex(s.Index, isLine)
				isLine = false
			}
		}
		return isLine
	case q.Op != gojq.OpPipe:
		r.visitOperands(q.Left, q.Right)
		return false
	case len(q.Patterns) > 0:
		r.visitOperands(q.Left)
		return r.visitQuery(q.Right)
	}
	// If the left side of a pipe outputs something other than the line, the right side never sees the line.
	return r.visitQuery(q.Left) && r.visitQuery(q.Right)
}

func (r *readAnalyzer) visitTerm(t *gojq.Term) (isLine bool) {
	switch t.Type {
	case gojq.TermTypeNull, gojq.TermTypeTrue, gojq.TermTypeFalse, gojq.TermTypeNumber:
	case gojq.TermTypeIdentity:
		return true
	case gojq.TermTypeQuery:
		return r.visitQuery(t.Query)
	case gojq.TermTypeIndex:
		r.visitIndex(t.Index, true)
	case gojq.TermTypeArray:
		r.visitOperands(t.Array.Query)
	case gojq.TermTypeString:
		r.visitOperands(t.Str.Queries...)
	case gojq.TermTypeUnary:
		r.visitOperands(&gojq.Query{Term: t.Unary.Term})
	case gojq.TermTypeTry:
		r.visitOperands(t.Try.Body)
	case gojq.TermTypeObject:
		for _, kv := range t.Object.KeyVals {
			if name, _ := constantKey(kv); kv.Val == nil && !isVariable(kv.Key) {
				r.addField(name)
			}
			r.visitOperands(kv.Val)
		}
	case gojq.TermTypeIf:
		r.markUnknownUnless(t.If.Else != nil)
		r.visitOperands(t.If.Cond, t.If.Then, t.If.Else)
		for _, branch := range t.If.Elif {
			r.visitOperands(branch.Cond, branch.Then)
		}
	case gojq.TermTypeFunc:
		isLine = t.Func.Name == "select"
		r.markUnknownUnless(isLine || t.Func.Name == "empty" || isVariable(t.Func.Name))
		r.visitOperands(t.Func.Args...)
	default:
		r.markUnknownUnless(false)
	}
	return isLine
}

// visitIndex visits an index, which applies to the line if ofLine is set, and to another value otherwise.
func (r *readAnalyzer) visitIndex(x *gojq.Index, ofLine bool) {
	if ofLine {
		name, isConstant := constantName(x)
		r.markUnknownUnless(isConstant)
		r.addField(name)
	}
	r.visitOperands(x.Start, x.End)
	if x.Str != nil {
		r.visitOperands(x.Str.Queries...)
	}
}

func (r *readAnalyzer) addField(name string) {
	if !slices.Contains(r.Fields, name) {
		r.Fields = append(r.Fields, name)
	}
}

// A Projection copies selected members out of a line, without decoding them. It relies on a Machine, which evaluates the
// filters of a Program. When a line is loaded into a Machine, its JSON scanner records the byte range of each member that
// was registered with the Program.
type Projection []projectedMember

type projectedMember struct {
	key       []byte // the name as a JSON string, followed by a colon
	spanIndex int    // the index into scanner.spans, which holds the byte range of the member's value
}

// Project registers the named top-level members with the scanner, and returns their Projection. Call it before
// NewMachine.
func (p *Program) Project(names []string) (projection Projection) {
	for _, name := range names {
		key, _ := json.Marshal(name) // Marshaling a string cannot fail.
		projection = append(projection, projectedMember{append(key, ':'), p.childPath(&p.rootPath, name).index})
	}
	return projection
}

// Append appends to dst a JSON object with the selected members of the line that is loaded into m. Members that the line
// lacks are left out. The line must be an object.
func (p Projection) Append(dst []byte, m *Machine) []byte {
	dst = append(dst, '{')
	start := len(dst)
	for _, member := range p {
		s := m.scanner.spans[member.spanIndex]
		if s.end == 0 { // The line lacks the member.
			continue
		}
		if len(dst) > start {
			dst = append(dst, ',')
		}
		dst = append(append(dst, member.key...), m.scanner.line[s.start:s.end]...)
	}
	return append(dst, '}')
}
