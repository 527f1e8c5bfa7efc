package jq

import (
	"bytes"
	"math"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/itchyny/gojq"
)

// The compiled builtins cover the usual types, and give up on the others.
var (
	unaries = map[string]unary{
		"empty":          func(*Machine, Value) Value { return Value{} },
		"not":            func(_ *Machine, v Value) Value { return boolean(!v.Truthy()) },
		"type":           func(m *Machine, v Value) Value { return m.quote([]byte(v.Kind().String())) },
		"input_filename": inputFilename,
		metaName:         meta,
		"length":         length,
		"tostring":       toString,
		"tojson":         toJSON,
		"fromjson":       onString(fromJSON),
		"tonumber":       toNumber,
		"ascii_downcase": changeCase('A'),
		"ascii_upcase":   changeCase('a'),
		"keys":           keys((*Machine).sorted),
		"keys_unsorted":  keys((*Machine).listed),
		"to_entries":     toEntries,
		"from_entries":   overItems(fromEntries),
		"floor":          mathematical(math.Floor),
		"ceil":           mathematical(math.Ceil),
		"round":          mathematical(math.Round),
		"sqrt":           mathematical(math.Sqrt),
		"fabs":           mathematical(math.Abs),
		"add":            overItems(sum),
		"min":            overItems(extreme(true)),
		"max":            overItems(extreme(false)),

		"trunc":      mathematical(math.Trunc),
		"cbrt":       mathematical(math.Cbrt),
		"log":        mathematical(math.Log),
		"log2":       mathematical(math.Log2),
		"log10":      mathematical(math.Log10),
		"exp":        mathematical(math.Exp),
		"sin":        mathematical(math.Sin),
		"cos":        mathematical(math.Cos),
		"tan":        mathematical(math.Tan),
		"asin":       mathematical(math.Asin),
		"acos":       mathematical(math.Acos),
		"atan":       mathematical(math.Atan),
		"exp10":      mathematical(func(f float64) float64 { return math.Pow(10, f) }),
		"isnan":      neverIfFinite,
		"isinfinite": neverIfFinite,

		"trim":           trimming(bytes.TrimFunc),
		"ltrim":          trimming(bytes.TrimLeftFunc),
		"rtrim":          trimming(bytes.TrimRightFunc),
		"explode":        onString(explode),
		"implode":        overItems(implode),
		"toboolean":      toBoolean,
		"utf8bytelength": onString(func(m *Machine, s []byte) Value { return m.integer(int64(len(s)), 0) }),

		"fromdate": onString(readDate),
		"todate":   toDate,
		"gmtime":   gmtime,
		"mktime":   mktime,
		"now":      func(m *Machine, _ Value) Value { return m.float(epoch(time.Now())) },
	}
	dyads = map[string]dyad{
		"has":        has,
		"join":       join,
		"split":      onStrings(split),
		"startswith": onStrings(func(_ *Machine, s, t []byte) Value { return boolean(bytes.HasPrefix(s, t)) }),
		"endswith":   onStrings(func(_ *Machine, s, t []byte) Value { return boolean(bytes.HasSuffix(s, t)) }),
		"ltrimstr":   onStrings(func(m *Machine, s, t []byte) Value { return m.quote(bytes.TrimPrefix(s, t)) }),
		"rtrimstr":   onStrings(func(m *Machine, s, t []byte) Value { return m.quote(bytes.TrimSuffix(s, t)) }),
		"trimstr":    onStrings(func(m *Machine, s, t []byte) Value { return m.quote(bytes.TrimSuffix(bytes.TrimPrefix(s, t), t)) }),
		"index":      onStrings(occurrence(bytes.Index)),
		"rindex":     onStrings(occurrence(bytes.LastIndex)),
		"indices":    onStrings(indices),
		"strftime":   strftime,
		"strptime":   onStrings(readTime),
	}
	// binaries take two arguments, and ignore their input.
	binaries = map[string]dyad{
		"pow": onNumbers(math.Pow), "atan2": onNumbers(math.Atan2), "fmod": onNumbers(math.Mod), "hypot": onNumbers(math.Hypot),
	}
	// formats has all those of gojq, which reports another one only when a line reaches it. So inspect refuses any other.
	formats = map[string]unary{
		"": toString, "@text": toString, "@json": toJSON, "@sh": toShell,
		"@base64": onText(toBase64), "@base64d": onString(fromBase64), "@uri": escaping(uriEscapes()), "@urid": onString(fromURI),
		"@html": escaping(&[256]string{'<': "&lt;", '>': "&gt;", '&': "&amp;", '\'': "&apos;", '"': "&quot;"}),
		"@csv":  row(',', `"`, "", &[256]string{'"': `""`, 0: `\0`}),
		"@tsv":  row('\t', "", "", &[256]string{'\t': `\t`, '\r': `\r`, '\n': `\n`, '\\': `\\`, 0: `\0`}),
	}
	// synonyms are builtins without arguments that are compiled from their definitions.
	synonyms = map[string]string{
		"first": ".[0]", "last": ".[-1]", "any": "any(.)", "all": "all(.)", "abs": "if . < 0 then -. else . end",
		"values": "select(. != null)", "nulls": "select(. == null)", "scalars": "select(. < [])",
		"booleans": `select(type == "boolean")`, "numbers": `select(type == "number")`, "strings": `select(type == "string")`,
		"arrays": `select(type == "array")`, "objects": `select(type == "object")`,
		"todateiso8601": "todate", "fromdateiso8601": "fromdate",
	}
)

func (c *compiler) call(f *gojq.Func, at *place) *expr {
	switch args := f.Args; {
	case f.Name[0] == '$':
		return c.variable(f.Name)
	case len(args) == 0 && unaries[f.Name] != nil:
		return &expr{one: unaries[f.Name]}
	case len(args) == 0 && synonyms[f.Name] != "":
		q, _ := gojq.Parse(synonyms[f.Name])
		return c.native(q, at)
	case len(args) == 1 && dyads[f.Name] != nil:
		return c.operation(identity(at), c.query(args[0], at), dyads[f.Name])
	case len(args) == 2 && binaries[f.Name] != nil:
		return c.operation(c.query(args[0], at), c.query(args[1], at), binaries[f.Name])
	}
	switch signature(f) {
	case eachName + "/0":
		return &expr{many: iterate}
	case eachOrNoneName + "/0":
		return &expr{many: func(m *Machine, in Value) {
			if in.Kind() >= Array {
				iterate(m, in)
			}
		}}
	case "select/1":
		return selection(c.query(f.Args[0], at), at)
	case "map/1":
		return gather(pipe(&expr{many: iterate}, c.query(f.Args[0], nil)), array)
	case "with_entries/1":
		entries := pipe(&expr{one: toEntries}, &expr{many: iterate})
		return gather(pipe(entries, c.query(f.Args[0], nil)), fromEntries)
	case "del/1":
		return c.editing(f.Args[0], func(*Machine, Value) (Value, bool) { return Value{}, true })
	case "test/1", "test/2", "match/1", "match/2", "capture/1", "capture/2", "scan/1", "scan/2",
		"splits/1", "splits/2", "split/2", "sub/2", "sub/3", "gsub/2", "gsub/3":
		return c.regex(f, at)
	}
	return nil
}

func signature(f *gojq.Func) string { return f.Name + "/" + strconv.Itoa(len(f.Args)) }

// floatOf returns the value of a finite number. It refuses -0, whose sign only gojq knows.
func floatOf(v Value) (f float64, ok bool) {
	if v.Kind() != Number || string(v.text) == "-0" {
		return 0, false
	}
	n := parseNumber(v.text)
	return n.f, !n.huge
}

func neverIfFinite(m *Machine, v Value) Value {
	if _, ok := floatOf(v); !ok {
		return m.giveUp()
	}
	return no
}

func onNumbers(f func(x, y float64) float64) dyad {
	return func(m *Machine, l, r Value) Value {
		x, leftOK := floatOf(l)
		y, rightOK := floatOf(r)
		if !leftOK || !rightOK {
			return m.giveUp()
		}
		return m.float(f(x, y))
	}
}

func length(m *Machine, v Value) Value {
	m.search(v)
	switch v.Kind() {
	case Null:
		return m.integer(0, 0)
	case Number:
		return v.part(len(v.text)-len(bytes.TrimPrefix(v.text, []byte("-"))), len(v.text))
	case String:
		return m.integer(int64(utf8.RuneCount(m.content(v))), 0)
	case Array:
		return m.integer(int64(count(v)), 0)
	case Object:
		return m.integer(int64(len(m.listed(v))), 0)
	}
	return m.giveUp()
}

func toString(m *Machine, v Value) Value {
	if v.Kind() == String {
		return v
	}
	return toJSON(m, v)
}

func toJSON(m *Machine, v Value) Value {
	start := len(m.scratch)
	m.write(v)
	return m.quote(m.scratch[start:])
}

func fromJSON(m *Machine, text []byte) Value {
	if m.embedded == nil {
		m.embedded = new(scanner)
	}
	v, err := m.embedded.scan(text, nil)
	if err != nil {
		return m.giveUp()
	}
	return Value{bytes.TrimSpace(text), v.flags &^ verbatim}
}

// changeCase flips the case of the 26 letters from first on.
func changeCase(first byte) unary {
	return func(m *Machine, v Value) Value {
		if v.Kind() != String {
			return m.giveUp()
		}
		content, start := m.content(v), len(m.scratch)
		for _, c := range content {
			if c-first < 26 {
				c ^= 'a' - 'A'
			}
			m.scratch = append(m.scratch, c)
		}
		return m.quote(m.scratch[start:])
	}
}

func keys(members func(*Machine, Value) []member) unary {
	return func(m *Machine, v Value) Value {
		if v.Kind() != Object {
			return m.giveUp()
		}
		base := len(m.stack)
		for _, member := range members(m, v) {
			m.push(member.name)
		}
		v, m.stack = array(m, m.stack[base:]), m.stack[:base]
		return v
	}
}

func has(m *Machine, v, name Value) Value {
	switch {
	case v.Kind() == Null:
		return no
	case v.Kind() == Object && name.Kind() == String:
		return boolean(!m.lookup(v, m.content(name)).none())
	}
	return m.giveUp()
}

func onStrings(f func(m *Machine, s, t []byte) Value) dyad {
	return func(m *Machine, l, r Value) Value {
		if l.Kind() != String || r.Kind() != String {
			return m.giveUp()
		}
		return f(m, m.content(l), m.content(r))
	}
}

func split(m *Machine, s, separator []byte) Value {
	if len(separator) == 0 && !m.fits(s, len(`"\u0000",`)) {
		return m.giveUp()
	}
	start := len(m.scratch)
	m.scratch = append(m.scratch, '[')
	quote := appendQuoted[[]byte]
	if isPlain(s) {
		quote = appendPlain
	}
	for more := len(s) > 0; more; {
		var part []byte
		if len(separator) > 0 {
			part, s, more = bytes.Cut(s, separator)
		} else {
			size := runeOffset(s, 1)
			part, s, more = s[:size], s[size:], size < len(s)
		}
		m.scratch = append(quote(m.scratch, part), ',')
	}
	m.scratch = closed(m.scratch, ']')
	return m.made(start, 0)
}

func join(m *Machine, v, separator Value) Value {
	if v.Kind() != Array || separator.Kind() != String {
		return m.giveUp()
	}
	start := len(m.scratch)
	m.scratch = append(m.scratch, '"')
	for item, i := v.next(1); !item.none(); {
		switch item.Kind() {
		case Array, Object:
			return m.giveUp()
		case String:
			m.extend(item)
		case False, True, Number:
			m.write(item)
		}
		if item, i = v.next(i); !item.none() {
			m.extend(separator)
		}
	}
	m.scratch = append(m.scratch, '"')
	return m.made(start, 0)
}

// row makes @csv, @tsv and @sh.
func row(separator byte, quote, forNull string, escapes *[256]string) unary {
	return overItems(func(m *Machine, items []Value) Value {
		for i, item := range items { // first, since normal may write to scratch
			if item.Kind() >= Array {
				return m.giveUp()
			} else if item.Kind() == String {
				items[i] = m.normal(item)
			}
		}
		start := len(m.scratch)
		for i, item := range items {
			if i > 0 {
				m.scratch = append(m.scratch, separator)
			}
			if kind := item.Kind(); kind == String {
				m.scratch = append(appendField(append(m.scratch, quote...), item.inner(), escapes), quote...)
			} else if kind == Null {
				m.scratch = append(m.scratch, forNull...)
			} else {
				m.write(item)
			}
		}
		return m.quote(m.scratch[start:])
	})
}

// appendField appends the inside of a string in normal form, with other escapes than those of JSON.
func appendField(dst, s []byte, escapes *[256]string) []byte {
	for i := 0; i < len(s); i++ {
		c := s[i]
		if c == '\\' {
			r, size := unescape(s[i:])
			c, i = byte(r), i+size-1
		}
		if escapes[c] != "" {
			dst = append(dst, escapes[c]...)
		} else {
			dst = append(dst, c)
		}
	}
	return dst
}

// overItems makes a builtin on arrays.
func overItems(f func(m *Machine, items []Value) Value) unary {
	all := gather(&expr{many: iterate}, f).one
	return func(m *Machine, v Value) Value {
		if v.Kind() != Array {
			return m.giveUp()
		}
		return all(m, v)
	}
}

func sum(m *Machine, items []Value) Value {
	if len(items) > 1 && !slices.ContainsFunc(items, func(v Value) bool { return v.Kind() != Object }) {
		return m.assemble(m.spread(items...))
	}
	total := null
	for i := 0; i < len(items) && m.going(); i++ {
		total = plus(m, total, items[i])
	}
	return total
}

// extreme finds the first of the least items, or the last of the greatest.
func extreme(least bool) func(*Machine, []Value) Value {
	return func(m *Machine, items []Value) Value {
		best := null
		for i, item := range items {
			if i == 0 || m.going() && m.order(best, item) > 0 == least {
				best = item
			}
		}
		return best
	}
}
