package jq

// This file compiles jq variables and function definitions. A compiled filter runs on a Machine, one input line at a
// time. A variable is assigned a register, which is an index into Machine.registers. A call is inlined: the function's
// body is compiled at each call site. What cannot be compiled this way, such as a recursive function, is left to gojq,
// a third-party jq interpreter; the compile methods return nil for it.
//
// The parameter inputPath says where an expression's input lies in the line, if that is known at compile time. In
// ".user | f", for example, f has the input path .user. Otherwise inputPath is nil.

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/itchyny/gojq"
)

// maxInlinedBytes limits the total text of the function bodies that are inlined for one filter. That total can
// double with each definition.
const maxInlinedBytes = 2 * maxFilterBytes

// A scope is an entry in an immutable linked list of visible names, innermost first. Each entry declares one
// variable or one function.
type scope struct {
	name  string // the name and arity, such as f/1 or $x/0
	outer *scope

	// These fields are set for a variable.
	register  int
	valuePath *pathNode // where its value lies in the input line, if that is known at compile time; otherwise nil

	// These fields are set for a function.
	def           *gojq.FuncDef
	definingScope *scope // the names that are visible in its body
	isParameter   bool   // a parameter without $, such as f in map(f); its body is the caller's argument
}

// lookup returns the innermost entry with the given name and arity, or nil.
func (s *scope) lookup(name string) *scope {
	for s != nil && s.name != name {
		s = s.outer
	}
	return s
}

func (s *scope) withFunction(def *gojq.FuncDef) *scope {
	return &scope{name: fmt.Sprint(def.Name, "/", len(def.Args)), outer: s, def: def, definingScope: s}
}

// inlinedBuiltins returns a scope with the builtins that are defined in jq, and are inlined like user functions. These
// definitions use _each_, the internal function that replaces .[] in all filters to preserve the order of an object's members.
var inlinedBuiltins = sync.OnceValue(func() (s *scope) {
	q, err := gojq.Parse(`
		def range(to): range(0; to; 1);
		def range(from; to): range(from; to; 1);
		def any(g; f): first(g | select(f) | true) // false;
		def all(g; f): any(g; f | not) | not;
		def any(f): any(_each_; f);
		def all(f): all(_each_; f);
		def IN(s): any(s == .; .);
		def IN(s; t): any(s == t; .);
		def isempty(g): any(g; true) | not;
		def in(all): . as $key | all | has($key);
		def inside(all): . as $part | all | contains($part);
		def add(f): [f] | add;
		def nth($n): .[$n];
		def iterables: select(. >= []);
		def paths: paths(true);
		def map_values(f): _each_ |= f;
		def INDEX(g; f): reduce g as $row ({}; .[$row | f | tostring] = $row);
		def INDEX(f): INDEX(_each_; f);
		.`)
	if err != nil {
		panic(err)
	}
	for _, def := range q.FuncDefs {
		s = s.withFunction(def)
	}
	return s
})

// builtinNames returns the name and arity of each builtin that does not start with an underscore.
var builtinNames = sync.OnceValue(func() map[string]bool {
	names := map[string]bool{"keys_unsorted/0": true, "input_filename/0": true}
	list, _ := callQuery("builtins").Run(nil).Next() // Run jq's function "builtins" in gojq.
	for _, name := range list.([]any) {
		names[name.(string)] = true
	}
	return names
})

func isBuiltin(name string) bool { return strings.HasPrefix(name, "_") || builtinNames()[name] }

// compileInScope calls compile with s as the current scope.
func (c *compiler) compileInScope(s *scope, compile func() *expr) *expr {
	outer := c.scope
	c.scope = s
	e := compile()
	c.scope = outer
	return e
}

// compileDefinitions compiles a query that starts with function definitions. It returns nil if a function or a
// parameter shadows a builtin. The rest of the compiler can thus assume that a builtin's name always means that builtin.
func (c *compiler) compileDefinitions(q *gojq.Query, inputPath *pathNode) *expr {
	s := c.scope
	for _, def := range q.FuncDefs {
		s = s.withFunction(def)
		if isBuiltin(s.name) || slices.ContainsFunc(def.Args, func(arg string) bool { return isBuiltin(arg + "/0") }) {
			return nil
		}
	}
	rest := *q
	rest.FuncDefs = nil
	return c.compileInScope(s, func() *expr { return c.compileQuery(&rest, inputPath) })
}

// compileCall compiles a call of a user function or a builtin.
func (c *compiler) compileCall(f *gojq.Func, inputPath *pathNode) *expr {
	if s := c.scope.lookup(nameAndArity(f)); s != nil && s.def != nil {
		return c.inlineCall(s, f.Args, inputPath)
	}
	if s := inlinedBuiltins().lookup(nameAndArity(f)); s != nil {
		return c.inlineCall(s, f.Args, inputPath)
	}
	return c.compileBuiltin(f, inputPath)
}

// inlineCall compiles the body of f with its parameters bound to args. It returns nil if f is recursive, if the
// inlining budget is exhausted, or if gojq must run the call as a whole.
func (c *compiler) inlineCall(f *scope, args []*gojq.Query, inputPath *pathNode) *expr {
	if c.inlinedBytes > maxInlinedBytes {
		return nil
	}
	c.inlinedBytes += len(f.def.Body.String())
	if recursive := !f.isParameter && addReferences(map[string]bool{}, f.def.Body)[f.name]; recursive {
		return nil
	}
	s := f.definingScope
	var bindings []registerBinding
	for i, name := range f.def.Args {
		if name[0] == '$' {
			value := registerBinding{c.compileQuery(args[i], inputPath), c.newRegister()}
			bindings = append(bindings, value)
			s = value.declare(name, s)
		} else {
			s = &scope{name: name + "/0", outer: s, def: &gojq.FuncDef{Body: args[i]}, definingScope: c.scope, isParameter: true}
		}
	}
	// Usually gojq can run just the subexpression that cannot be compiled. If that is impossible, for example because the
	// subexpression uses a parameter of f, compiling it sets c.parentNeedsGojq. gojq must then run this entire call.
	savedFlag := c.parentNeedsGojq
	c.parentNeedsGojq = false
	body := c.compileInScope(s, func() *expr { return c.compileQuery(f.def.Body, inputPath) })
	needsGojq := c.parentNeedsGojq
	c.parentNeedsGojq = savedFlag
	if needsGojq {
		return nil
	}
	return bindAll(bindings, body)
}

// addReferences adds the name and arity of every function and variable that q refers to, and returns used.
func addReferences(used map[string]bool, q *gojq.Query) map[string]bool {
	walkSyntax(q, func(node any) {
		if f := referenceAsCall(node); f != nil {
			used[nameAndArity(f)] = true
		}
	})
	return used
}

// wrapWithDependencies wraps q in the variables and definitions that it needs, so that gojq can run it on its own. It
// returns nil if q needs a parameter without $, which cannot be passed to gojq.
func (s *scope) wrapWithDependencies(q *gojq.Query) *gojq.Query {
	for used := addReferences(map[string]bool{}, q); s != nil; s = s.outer {
		switch {
		case !used[s.name]:
		case s.isParameter:
			return nil
		case s.def != nil:
			addReferences(used, s.def.Body)
			q = parenQuery(q)
			q.FuncDefs = []*gojq.FuncDef{s.def}
		default:
			register := &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeNumber, Number: strconv.Itoa(s.register)}}
			// Build "_slot(N) as $name | q". _slot is the name under which gojq calls decodeRegister to read register N.
			q = binaryQuery(internalCall("_slot", register), gojq.OpPipe, parenQuery(q))
			q.Patterns = []*gojq.Pattern{{Name: strings.TrimSuffix(s.name, "/0")}}
		}
		delete(used, s.name)
	}
	return q
}

// decodeRegister decodes the variable in register args[0] for gojq, which calls it as the function _slot. Decoding the
// same variable repeatedly can be slow, so each run of a filter has a budget of bytes. Once that is used up,
// decodeRegister requests that gojq rerun the entire filter.
func decodeRegister(m *Machine, _ any, args []any) any {
	v := m.registers[args[0].(int)]
	m.variableDecodeBudget -= len(v.text)
	m.needsFallback = m.needsFallback || m.variableDecodeBudget < 0
	return m.codec.fromJSON(string(v.text))
}

func (c *compiler) newRegister() int {
	c.program.numRegisters++
	return c.program.numRegisters - 1
}

// registerExpr returns an expression that outputs the value in a register.
func registerExpr(register int, valuePath *pathNode) *expr {
	return &expr{outputPath: valuePath, evalOne: func(m *Machine, _ Value) Value { return m.registers[register] }}
}

func (c *compiler) compileVariable(name string) *expr {
	if s := c.scope.lookup(name + "/0"); s != nil {
		return registerExpr(s.register, s.valuePath)
	}
	return nil
}

// A registerBinding stores each output of values in a register.
type registerBinding struct {
	values   *expr
	register int
}

// declare returns outer extended by a variable that refers to b's register.
func (b registerBinding) declare(name string, outer *scope) *scope {
	return &scope{name: name + "/0", outer: outer, register: b.register, valuePath: b.values.outputPath}
}

// bindAll wraps body in the bindings, with the first one outermost.
func bindAll(bindings []registerBinding, body *expr) *expr {
	for _, b := range slices.Backward(bindings) {
		body = bindRegister(b.values, b.register, body)
	}
	return body
}

// compileDestructuring compiles "values as pattern | body". It does not support the ?// operator or computed names.
func (c *compiler) compileDestructuring(values *expr, patterns []*gojq.Pattern, body func() *expr) *expr {
	var bindings []registerBinding
	s, supported := c.scope, len(patterns) == 1
	var bindPattern func(values *expr, p *gojq.Pattern)
	bindPattern = func(values *expr, p *gojq.Pattern) {
		b := registerBinding{values, c.newRegister()}
		bindings = append(bindings, b)
		subject := registerExpr(b.register, values.outputPath)
		if p.Name != "" {
			s = b.declare(p.Name, s)
		}
		for i, item := range p.Array {
			bindPattern(c.binaryExpr(subject, numberLiteral(strconv.Itoa(i)), indexValue), item)
		}
		for _, kv := range p.Object {
			name, isConstant := constantKey(&gojq.ObjectKeyVal{Key: kv.Key, KeyString: kv.KeyString})
			supported = supported && isConstant
			// Look up the member as .name does. The argument false rules out .name?, which would ignore errors.
			value := pipeExpr(subject, c.compileMember(name, subject.outputPath, false))
			if strings.HasPrefix(kv.Key, "$") {
				bindPattern(value, &gojq.Pattern{Name: kv.Key})
			}
			if kv.Val != nil {
				bindPattern(value, kv.Val)
			}
		}
	}
	if bindPattern(values, patterns[0]); !supported {
		return nil
	}
	return bindAll(bindings, c.compileInScope(s, body))
}
