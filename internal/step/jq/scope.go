package jq

// Variables and definitions. A call is compiled by compiling the body in its place.

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/itchyny/gojq"
)

// inlinedBytesMax bounds the text of all bodies that are compiled for one filter, which can double with each definition.
const inlinedBytesMax = 2 * filterBytesMax

// A scope is a variable or a function, and through outer all others that are visible where it is defined.
type scope struct {
	name  string // a signature, such as f/1 or $x/0
	outer *scope

	slot int    // of a variable
	at   *place // of a variable

	def       *gojq.FuncDef // of a function
	home      *scope        // what its body sees
	parameter bool          // its body is an argument of a call
}

func (s *scope) find(name string) *scope {
	for s != nil && s.name != name {
		s = s.outer
	}
	return s
}

func (s *scope) define(def *gojq.FuncDef) *scope {
	return &scope{name: fmt.Sprint(def.Name, "/", len(def.Args)), outer: s, def: def, home: s}
}

// library has the builtins that are compiled from definitions.
var library = sync.OnceValue(func() (s *scope) {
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
		s = s.define(def)
	}
	return s
})

// builtinNames has the signatures of the builtins that do not start with an underscore.
var builtinNames = sync.OnceValue(func() map[string]bool {
	names := map[string]bool{"keys_unsorted/0": true, "input_filename/0": true}
	list, _ := calling("builtins").Run(nil).Next()
	for _, name := range list.([]any) {
		names[name.(string)] = true
	}
	return names
})

func isBuiltin(name string) bool { return strings.HasPrefix(name, "_") || builtinNames()[name] }

// within compiles something in another scope.
func (c *compiler) within(s *scope, compile func() *expr) *expr {
	outer := c.scope
	c.scope = s
	e := compile()
	c.scope = outer
	return e
}

// defining compiles a query with definitions, unless one hides a builtin. So the name of a builtin always means it in compiled code.
func (c *compiler) defining(q *gojq.Query, at *place) *expr {
	s := c.scope
	for _, def := range q.FuncDefs {
		s = s.define(def)
		if isBuiltin(s.name) || slices.ContainsFunc(def.Args, func(arg string) bool { return isBuiltin(arg + "/0") }) {
			return nil
		}
	}
	rest := *q
	rest.FuncDefs = nil
	return c.within(s, func() *expr { return c.query(&rest, at) })
}

// invoke compiles a call of a definition or a builtin.
func (c *compiler) invoke(f *gojq.Func, at *place) *expr {
	if s := c.scope.find(signature(f)); s != nil && s.def != nil {
		return c.inline(s, f.Args, at)
	}
	if s := library().find(signature(f)); s != nil {
		return c.inline(s, f.Args, at)
	}
	return c.function(f, at)
}

func (c *compiler) inline(f *scope, args []*gojq.Query, at *place) *expr {
	if c.inlined > inlinedBytesMax {
		return nil
	}
	c.inlined += len(f.def.Body.String())
	if recursive := !f.parameter && addUses(map[string]bool{}, f.def.Body)[f.name]; recursive {
		return nil
	}
	s := f.home
	var values []binder
	for i, name := range f.def.Args {
		if name[0] == '$' {
			value := binder{c.query(args[i], at), c.slot()}
			values = append(values, value)
			s = value.named(name, s)
		} else {
			s = &scope{name: name + "/0", outer: s, def: &gojq.FuncDef{Body: args[i]}, home: c.scope, parameter: true}
		}
	}
	outer := c.captive
	c.captive = false
	body := c.within(s, func() *expr { return c.query(f.def.Body, at) })
	captive := c.captive
	c.captive = outer
	if captive {
		return nil
	}
	return bindAll(values, body)
}

// addUses adds the signatures of all functions and variables that q names.
func addUses(used map[string]bool, q *gojq.Query) map[string]bool {
	walk(q, func(node any) {
		if f := use(node); f != nil {
			used[signature(f)] = true
		}
	})
	return used
}

// enclosed returns q with the variables and definitions that it needs to run alone, or nil if it needs a parameter.
func (s *scope) enclosed(q *gojq.Query) *gojq.Query {
	for used := addUses(map[string]bool{}, q); s != nil; s = s.outer {
		switch {
		case !used[s.name]:
		case s.parameter:
			return nil
		case s.def != nil:
			addUses(used, s.def.Body)
			q = parenthesized(q)
			q.FuncDefs = []*gojq.FuncDef{s.def}
		default:
			slot := &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeNumber, Number: strconv.Itoa(s.slot)}}
			q = infix(helper("_slot", slot), gojq.OpPipe, parenthesized(q))
			q.Patterns = []*gojq.Pattern{{Name: strings.TrimSuffix(s.name, "/0")}}
		}
		delete(used, s.name)
	}
	return q
}

// decodeSlot gives gojq a variable of compiled code.
func decodeSlot(m *Machine, _ any, args []any) any {
	v := m.slots[args[0].(int)]
	m.variablesLeft -= len(v.text)
	m.odd = m.odd || m.variablesLeft < 0
	return m.codec.fromJSON(string(v.text))
}

func (c *compiler) slot() int {
	c.program.slots++
	return c.program.slots - 1
}

func stored(slot int, at *place) *expr {
	return &expr{at: at, one: func(m *Machine, _ Value) Value { return m.slots[slot] }}
}

func (c *compiler) variable(name string) *expr {
	if s := c.scope.find(name + "/0"); s != nil {
		return stored(s.slot, s.at)
	}
	return nil
}

// A binder puts each output of source in a slot.
type binder struct {
	source *expr
	slot   int
}

func (b binder) named(name string, outer *scope) *scope {
	return &scope{name: name + "/0", outer: outer, slot: b.slot, at: b.source.at}
}

func bindAll(binders []binder, body *expr) *expr {
	for _, b := range slices.Backward(binders) {
		body = bind(b.source, b.slot, body)
	}
	return body
}

// destructure compiles "source as pattern | body", without ?// and computed names.
func (c *compiler) destructure(source *expr, patterns []*gojq.Pattern, body func() *expr) *expr {
	var binders []binder
	s, plain := c.scope, len(patterns) == 1
	var match func(source *expr, p *gojq.Pattern)
	match = func(source *expr, p *gojq.Pattern) {
		b := binder{source, c.slot()}
		binders = append(binders, b)
		whole := stored(b.slot, source.at)
		if p.Name != "" {
			s = b.named(p.Name, s)
		}
		for i, item := range p.Array {
			match(c.operation(whole, numeral(strconv.Itoa(i)), element), item)
		}
		for _, kv := range p.Object {
			name, fixed := constantKey(&gojq.ObjectKeyVal{Key: kv.Key, KeyString: kv.KeyString})
			plain = plain && fixed
			value := pipe(whole, c.member(name, whole.at, false))
			if strings.HasPrefix(kv.Key, "$") {
				match(value, &gojq.Pattern{Name: kv.Key})
			}
			if kv.Val != nil {
				match(value, kv.Val)
			}
		}
	}
	if match(source, patterns[0]); !plain {
		return nil
	}
	return bindAll(binders, c.within(s, body))
}
