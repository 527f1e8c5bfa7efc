package jq

import (
	"bytes"
	"math"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/itchyny/gojq"

	"weir/internal/base/rawjson"
)

// These tables list the jq builtins that are implemented directly on JSON text, which is much faster than the gojq
// interpreter. Each implementation takes a Machine, which holds the state of one goroutine that runs filters. Its input
// and its result are Values: pieces of JSON text, with flags that record what is known about the text. Results are built
// in the Machine's scratch buffer.
//
// An implementation handles only the common types. For anything else, including every error, it calls Machine.fallBack,
// and gojq reruns the filter.
var (
	// noArgBuiltins are called with their input.
	noArgBuiltins = map[string]unaryFunc{
		"empty":          func(*Machine, Value) Value { return Value{} }, // The zero Value is called absent, and means "no output".
		"not":            func(m *Machine, v Value) Value { return boolValue(!m.isTrue(v)) },
		"type":           func(m *Machine, v Value) Value { return m.newString([]byte(v.Kind().String())) },
		"input_filename": inputFilename,
		metaFuncName:     metaBuiltin, // the value of $meta, which describes the origin of the line
		"length":         lengthBuiltin,
		"tostring":       toString,
		"tojson":         toJSON,
		"fromjson":       onString(fromJSON),
		"tonumber":       toNumber,
		"ascii_downcase": flipASCIICase('A'),
		"ascii_upcase":   flipASCIICase('a'),
		"keys":           keysBuiltin((*Machine).sortedMembers),
		"keys_unsorted":  keysBuiltin((*Machine).listMembers),
		"to_entries":     toEntries,
		"from_entries":   onArrayItems(fromEntries),
		"floor":          mathBuiltin(math.Floor),
		"ceil":           mathBuiltin(math.Ceil),
		"round":          mathBuiltin(math.Round),
		"sqrt":           mathBuiltin(math.Sqrt),
		"fabs":           mathBuiltin(math.Abs),
		"add":            onArrayItems(addItems),
		"min":            onArrayItems(minOrMax(true)), // true selects the minimum
		"max":            onArrayItems(minOrMax(false)),

		"trunc":      mathBuiltin(math.Trunc),
		"cbrt":       mathBuiltin(math.Cbrt),
		"log":        mathBuiltin(math.Log),
		"log2":       mathBuiltin(math.Log2),
		"log10":      mathBuiltin(math.Log10),
		"exp":        mathBuiltin(math.Exp),
		"sin":        mathBuiltin(math.Sin),
		"cos":        mathBuiltin(math.Cos),
		"tan":        mathBuiltin(math.Tan),
		"asin":       mathBuiltin(math.Asin),
		"acos":       mathBuiltin(math.Acos),
		"atan":       mathBuiltin(math.Atan),
		"exp10":      mathBuiltin(func(f float64) float64 { return math.Pow(10, f) }),
		"isnan":      isNaNOrInfinite,
		"isinfinite": isNaNOrInfinite,

		"trim":           trimBuiltin(bytes.TrimFunc),
		"ltrim":          trimBuiltin(bytes.TrimLeftFunc),
		"rtrim":          trimBuiltin(bytes.TrimRightFunc),
		"explode":        onString(explode),
		"implode":        onArrayItems(implode),
		"toboolean":      toBoolean,
		"utf8bytelength": onString(func(m *Machine, s []byte) Value { return m.newInteger(int64(len(s)), 0) }),

		"fromdate": onString(fromDate),
		"todate":   toDate,
		"gmtime":   gmtime,
		"mktime":   mktime,
		"now":      func(m *Machine, _ Value) Value { return m.newFloat(toEpochSeconds(time.Now())) },
	}
	// oneArgBuiltins are called with their input and their argument.
	oneArgBuiltins = map[string]binaryFunc{
		"has":        hasBuiltin,
		"join":       joinBuiltin,
		"split":      onStrings(splitString),
		"startswith": onStrings(func(_ *Machine, s, t []byte) Value { return boolValue(bytes.HasPrefix(s, t)) }),
		"endswith":   onStrings(func(_ *Machine, s, t []byte) Value { return boolValue(bytes.HasSuffix(s, t)) }),
		"ltrimstr":   onStrings(func(m *Machine, s, t []byte) Value { return m.newString(bytes.TrimPrefix(s, t)) }),
		"rtrimstr":   onStrings(func(m *Machine, s, t []byte) Value { return m.newString(bytes.TrimSuffix(s, t)) }),
		"trimstr":    onStrings(func(m *Machine, s, t []byte) Value { return m.newString(bytes.TrimSuffix(bytes.TrimPrefix(s, t), t)) }),
		"index":      onStrings(stringIndexBuiltin(bytes.Index)),
		"rindex":     onStrings(stringIndexBuiltin(bytes.LastIndex)),
		"indices":    onStrings(stringIndices),
		"strftime":   strftime,
		"strptime":   onStrings(strptime),
	}
	// twoArgBuiltins are called with their two arguments, and ignore their input.
	twoArgBuiltins = map[string]binaryFunc{
		"pow": onNumbers(math.Pow), "atan2": onNumbers(math.Atan2), "fmod": onNumbers(math.Mod), "hypot": onNumbers(math.Hypot),
	}
	// formatBuiltins implements jq's formats, whose names begin with @. It must list all that gojq has, because it also
	// serves to reject an unknown format when a filter is parsed. gojq itself would report that only when a line reaches it.
	// The key "" is the format of plain string interpolation.
	formatBuiltins = map[string]unaryFunc{
		"": toString, "@text": toString, "@json": toJSON, "@sh": toShell,
		"@base64": onStringified(toBase64), "@base64d": onString(fromBase64), "@uri": escapeFormat(uriEscapes()), "@urid": onString(fromURI),
		"@html": escapeFormat(&[256]string{'<': "&lt;", '>': "&gt;", '&': "&amp;", '\'': "&apos;", '"': "&quot;", 0: `\0`}),
		"@csv":  rowFormat(',', `"`, "", &[256]string{'"': `""`, 0: `\0`}),
		"@tsv":  rowFormat('\t', "", "", &[256]string{'\t': `\t`, '\r': `\r`, '\n': `\n`, '\\': `\\`, 0: `\0`}),
	}
	// builtinAliases maps builtins without arguments to jq expressions that are compiled in their place.
	builtinAliases = map[string]string{
		"first": ".[0]", "last": ".[-1]", "any": "any(.)", "all": "all(.)", "abs": "if . < 0 then -. else . end",
		"values": "select(. != null)", "nulls": "select(. == null)", "scalars": "select(. < [])",
		"booleans": `select(type == "boolean")`, "numbers": `select(type == "number")`, "strings": `select(type == "string")`,
		"arrays": `select(type == "array")`, "objects": `select(type == "object")`,
		"todateiso8601": "todate", "fromdateiso8601": "fromdate",
	}
)

// compileTableBuiltin compiles a reference to a variable, or a call of a builtin from the tables above or of a few
// others. It returns nil if the builtin is not supported. inputPath says where in the line the builtin's input is, such
// as .user.id, or is nil if that is not known at compile time.
//
// The resulting expr holds one of two functions. An expression with at most one output has evalOne, which returns that
// output. Any other has evalMany, which pushes its outputs on the Machine's stack.
func (c *compiler) compileTableBuiltin(f *gojq.Func, inputPath *pathNode) *expr {
	switch args := f.Args; {
	case f.Name[0] == '$':
		return c.compileVariable(f.Name)
	case len(args) == 0 && noArgBuiltins[f.Name] != nil:
		return &expr{evalOne: noArgBuiltins[f.Name]}
	case len(args) == 0 && builtinAliases[f.Name] != "":
		q, _ := gojq.Parse(builtinAliases[f.Name])
		return c.compileToClosure(q, inputPath)
	case len(args) == 1 && oneArgBuiltins[f.Name] != nil:
		return c.binaryExpr(identityExpr(inputPath), c.compileQuery(args[0], inputPath), oneArgBuiltins[f.Name])
	case len(args) == 2 && twoArgBuiltins[f.Name] != nil:
		return c.binaryExpr(c.compileQuery(args[0], inputPath), c.compileQuery(args[1], inputPath), twoArgBuiltins[f.Name])
	}
	switch nameAndArity(f) {
	case iterateFuncName + "/0": // .[], which is rewritten as this call before the filter is compiled
		return &expr{evalMany: pushElements}
	case tryIterateFuncName + "/0": // .[]?
		return &expr{evalMany: func(m *Machine, in Value) {
			if in.Kind() >= Array { // an array or an object
				pushElements(m, in)
			}
		}}
	case "select/1":
		return selectExpr(c.compileQuery(f.Args[0], inputPath), inputPath)
	case "map/1":
		return collectOutputs(pipeExpr(&expr{evalMany: pushElements}, c.compileQuery(f.Args[0], nil)), newArray)
	case "with_entries/1":
		entries := pipeExpr(&expr{evalOne: toEntries}, &expr{evalMany: pushElements})
		return collectOutputs(pipeExpr(entries, c.compileQuery(f.Args[0], nil)), fromEntries)
	case "del/1":
		// compileEdit applies a function to each value that the argument selects. This one returns the absent Value, which
		// deletes the selected value, and true, which means that something has changed.
		return c.compileEdit(f.Args[0], func(*Machine, Value) (Value, bool) { return Value{}, true })
	case "test/1", "test/2", "match/1", "match/2", "capture/1", "capture/2", "scan/1", "scan/2",
		"splits/1", "splits/2", "split/2", "sub/2", "sub/3", "gsub/2", "gsub/3":
		return c.compileRegexBuiltin(f, inputPath)
	}
	return nil
}

// nameAndArity returns jq's notation for the function that f calls, such as "map/1".
func nameAndArity(f *gojq.Func) string { return f.Name + "/" + strconv.Itoa(len(f.Args)) }

// finiteFloat returns the value of a finite number. It rejects the text -0, which may stand for the integer 0 or for
// a negative float zero. Only gojq can tell which.
func finiteFloat(v Value) (f float64, ok bool) {
	if v.Kind() != Number || string(v.text) == "-0" {
		return 0, false
	}
	n := parseNumber(v.text)
	return n.f, !n.outOfRange
}

// isNaNOrInfinite implements isnan and isinfinite. Both are false for a finite number, and all other input is left to
// gojq.
func isNaNOrInfinite(m *Machine, v Value) Value {
	if _, ok := finiteFloat(v); !ok {
		return m.fallBack()
	}
	return falseValue
}

// onNumbers adapts a function of two floats to a builtin.
func onNumbers(f func(x, y float64) float64) binaryFunc {
	return func(m *Machine, l, r Value) Value {
		x, leftOK := finiteFloat(l)
		y, rightOK := finiteFloat(r)
		if !leftOK || !rightOK {
			return m.fallBack()
		}
		return m.newFloat(f(x, y))
	}
}

func lengthBuiltin(m *Machine, v Value) Value {
	// Finding a length may read all of v. Count that against the limit on the bytes that one run of a filter scans.
	m.chargeScanBudget(v)
	switch v.Kind() {
	case Null:
		return m.newInteger(0, 0) // The second argument, here and in finishValue, is the result's flags.
	case Number:
		return v.subValue(len(v.text)-len(bytes.TrimPrefix(v.text, []byte("-"))), len(v.text)) // The length of a number is its absolute value.
	case String:
		return m.newInteger(int64(utf8.RuneCount(m.stringContent(v))), 0)
	case Array:
		return m.newInteger(int64(countItems(v)), 0)
	case Object:
		return m.newInteger(int64(len(m.listMembers(v))), 0)
	}
	return m.fallBack()
}

func toString(m *Machine, v Value) Value {
	if v.Kind() == String {
		return v
	}
	return toJSON(m, v)
}

func toJSON(m *Machine, v Value) Value {
	start := len(m.scratch)
	m.writeValue(v)
	return m.newString(m.scratch[start:])
}

func fromJSON(m *Machine, text []byte) Value {
	if m.fromJSONScanner == nil {
		m.fromJSONScanner = new(scanner)
	}
	v, err := m.fromJSONScanner.scan(text, nil)
	if err != nil {
		return m.fallBack()
	}
	// The scanner assumes that it reads an input line, and may set flagVerbatim so that the line is printed exactly as it was
	// received. That must not apply to this value.
	return Value{bytes.TrimSpace(text), v.flags &^ flagVerbatim}
}

// flipASCIICase returns a builtin that flips the case of the 26 letters from firstLetter, which is 'A' or 'a'.
func flipASCIICase(firstLetter byte) unaryFunc {
	return func(m *Machine, v Value) Value {
		if v.Kind() != String {
			return m.fallBack()
		}
		content, start := m.stringContent(v), len(m.scratch)
		for _, c := range content {
			if c-firstLetter < 26 {
				c ^= 'a' - 'A'
			}
			m.scratch = append(m.scratch, c)
		}
		return m.newString(m.scratch[start:])
	}
}

// keysBuiltin returns keys or keys_unsorted, depending on the order in which members lists an object.
func keysBuiltin(members func(*Machine, Value) []member) unaryFunc {
	return func(m *Machine, v Value) Value {
		if v.Kind() != Object {
			return m.fallBack()
		}
		base := len(m.stack)
		for _, member := range members(m, v) {
			m.push(member.name)
		}
		v, m.stack = newArray(m, m.stack[base:]), m.stack[:base]
		return v
	}
}

func hasBuiltin(m *Machine, v, name Value) Value {
	switch {
	case v.Kind() == Null:
		return falseValue
	case v.Kind() == Object && name.Kind() == String:
		return boolValue(!m.lookupMember(v, m.stringContent(name)).isAbsent())
	}
	return m.fallBack()
}

// onStrings adapts f, which takes the unescaped content of two strings, to a builtin.
func onStrings(f func(m *Machine, s, t []byte) Value) binaryFunc {
	return func(m *Machine, l, r Value) Value {
		if l.Kind() != String || r.Kind() != String {
			return m.fallBack()
		}
		return f(m, m.stringContent(l), m.stringContent(r))
	}
}

// splitString implements split with one argument. An empty separator splits s into characters.
func splitString(m *Machine, s, separator []byte) Value {
	// Splitting into characters can turn each byte of s into an escaped string of its own. Check in advance that the scratch
	// buffer's size limit allows for that.
	if len(separator) == 0 && !m.hasScratchCapacity(s, len(`"\u0000",`)) {
		return m.fallBack()
	}
	start := len(m.scratch)
	m.scratch = append(m.scratch, '[')
	quote := rawjson.Normal.AppendQuoted
	if isPlainASCII(s) {
		quote = appendQuotedPlain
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
	m.scratch = closeContainer(m.scratch, ']')
	return m.finishValue(start, 0)
}

func joinBuiltin(m *Machine, v, separator Value) Value {
	if v.Kind() != Array || separator.Kind() != String {
		return m.fallBack()
	}
	start := len(m.scratch)
	m.scratch = append(m.scratch, '"')
	// Iterate over the items. i is a byte offset, and offset 1 follows the opening bracket.
	for item, i := v.nextElement(1); !item.isAbsent(); {
		switch item.Kind() {
		case Array, Object:
			return m.fallBack()
		case String:
			m.writeWithoutDelimiters(item)
		case False, True, Number:
			m.writeValue(item)
		}
		if item, i = v.nextElement(i); !item.isAbsent() {
			m.writeWithoutDelimiters(separator)
		}
	}
	m.scratch = append(m.scratch, '"')
	return m.finishValue(start, 0)
}

// rowFormat returns one of the formats @csv, @tsv and @sh. quote surrounds each string, and nullText is written for
// null. escapes maps a byte to its replacement, if it has one.
func rowFormat(separator byte, quote, nullText string, escapes *[256]string) unaryFunc {
	return onArrayItems(func(m *Machine, items []Value) Value {
		// First bring all strings into normal form, in which they have only the escapes that JSON requires. That may write to
		// scratch, so it cannot be done while the row is being built there.
		for i, item := range items {
			if item.Kind() >= Array {
				return m.fallBack()
			} else if item.Kind() == String {
				items[i] = m.normalizeString(item)
			}
		}
		start := len(m.scratch)
		for i, item := range items {
			if i > 0 {
				m.scratch = append(m.scratch, separator)
			}
			if kind := item.Kind(); kind == String {
				m.scratch = append(appendReescaped(append(m.scratch, quote...), item.innerText(), escapes), quote...)
			} else if kind == Null {
				m.scratch = append(m.scratch, nullText...)
			} else {
				m.writeValue(item)
			}
		}
		return m.newString(m.scratch[start:])
	})
}

// appendReescaped appends s, replacing JSON's escapes with the given ones. s is the text between the quotes of a
// string in normal form, as jq -c prints it.
func appendReescaped(dst, s []byte, escapes *[256]string) []byte {
	for i := 0; i < len(s); i++ {
		c := s[i]
		if c == '\\' {
			r, size := rawjson.DecodeEscape(s[i:])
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

// onArrayItems adapts f, which takes the items of an array, to a builtin.
func onArrayItems(f func(m *Machine, items []Value) Value) unaryFunc {
	apply := collectOutputs(&expr{evalMany: pushElements}, f).evalOne
	return func(m *Machine, v Value) Value {
		if v.Kind() != Array {
			return m.fallBack()
		}
		return apply(m, v)
	}
}

// addChecked is + for operands that may be cells.
var addChecked = withOperandCheck(gojq.OpAdd, addValues)

// addItems implements add. It merges objects in one pass, rather than one pair at a time.
func addItems(m *Machine, items []Value) Value {
	if len(items) > 1 && !slices.ContainsFunc(items, func(v Value) bool { return v.Kind() != Object }) {
		// pushMembers collects the members of all the objects, with later values winning, and popObject builds one object of them.
		return m.popObject(m.pushMembers(items...))
	}
	total := nullValue
	for i := 0; i < len(items) && m.canContinue(); i++ { // canContinue is false after a fallback, a cancellation or too much memory use.
		total = addChecked(m, total, items[i])
	}
	return total
}

// minOrMax returns min or max. Among equal items, min picks the first and max the last.
func minOrMax(wantMin bool) func(*Machine, []Value) Value {
	return func(m *Machine, items []Value) Value {
		best := nullValue
		for i, item := range items {
			m.checkRankedValue(item)
			if i == 0 || m.canContinue() && m.compareForOrder(best, item) > 0 == wantMin {
				best = item
			}
		}
		return best
	}
}
