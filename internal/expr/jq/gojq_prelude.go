package jq

import (
	"slices"
	"strings"
	"sync"

	"github.com/itchyny/gojq"
)

// iterateFuncName and tryIterateFuncName name the jq functions, defined in prelude below, that replace .[] and .[]?.
const iterateFuncName, tryIterateFuncName = "_each_", "_each_or_none_"

// prelude holds jq definitions that precede every filter that runs in gojq, the third-party interpreter for what weir
// cannot compile itself. jq preserves the order of an object's members, but gojq uses Go maps and sorts them. The
// prelude redefines each builtin that exposes the order, so that it gets the order from $_codec, the gojqCodec that
// recorded it while decoding the input. These helpers are used:
//
//   - _names lists the member names of an object in order.
//   - _arranged tells the codec that a new object's members are ordered like the entries from which it was built.
//   - _items_ converts an object to an array of its values, in order.
//   - The test ". >= []" is true for arrays and objects, which sort after all other values in jq.
//
// Before a builtin such as add is redefined, an alias such as _add_ is defined, through which the new version calls the
// original. @base64 becomes a call of _tobase64, and ".." one of recurse, so redefining those functions covers that syntax too.
//
// User filters cannot refer to $_codec or the helpers. parseFilter validates each filter without them, and so rejects
// these names as undefined.
const prelude = `
	def tojson: _tojson($_codec);
	def tostring: if type == "string" then . else tojson end;
	def _fromjson_: fromjson; def fromjson: if _isjson then _fromjson($_codec) else _fromjson_ end;
	def _base64_: _tobase64;  def _tobase64: tostring | _base64_;
	def _uri_: _touri;        def _touri: tostring | _uri_;
	def _html_: _tohtml;      def _tohtml: tostring | _html_;

	def keys_unsorted: if type == "object" then _names($_codec) else keys end;
	def to_entries: [keys_unsorted[] as $k | {key: $k, value: .[$k]}];
	def _from_entries_: from_entries;
	def from_entries: . as $entries | _from_entries_ | _arranged($_codec; $entries);
	def with_entries(f): to_entries | map(f) | from_entries;

	def _each_: if type == "object" then .[_names($_codec)[]] else .[] end;
	def _each_or_none_: if . >= [] then _each_ else empty end;
	def map(f): [_each_ | f];
	def recurse: recurse(_each_or_none_);
	def paths(f): path(_each_or_none_ | .. | select(f));
	def paths: path(_each_or_none_ | ..);
	def tostream:
		def events($at):
			if . >= [] and length > 0
			then keys_unsorted as $ks | ($ks[] as $k | .[$k] | events($at + [$k])), [$at + $ks[-1:]]
			else [$at, .] end;
		events([]);

	def _items_: if type == "object" then [_each_] end;
	def _add_: add;               def add: _items_ | _add_;
	def _join_(s): join(s);       def join($s): _items_ | _join_($s);
	def _flatten_(n): flatten(n); def flatten($n): _items_ | _flatten_($n); def flatten: flatten(infinite);
	.`

// preludeDefinitions returns the parsed prelude.
var preludeDefinitions = sync.OnceValue(func() []*gojq.FuncDef { return mustParse(prelude).FuncDefs })

// mustParse parses jq code of this package.
func mustParse(text string) *gojq.Query {
	q, err := gojq.Parse(text)
	if err != nil {
		panic(err)
	}
	return q
}

// compileWithPrelude compiles q for gojq, with the prelude, and with checks that limit the time and memory of costly
// builtins. The code must be run with two variables: the *gojqCodec that decoded the input, and the *Machine, which
// holds the state of the running filter.
func compileWithPrelude(q *gojq.Query) (*gojq.Code, error) {
	withCodec := func(name string, f func(*gojqCodec, any) any) gojq.CompilerOption {
		return gojq.WithFunction(name, 1, 1, func(v any, args []any) any { return f(args[0].(*gojqCodec), v) })
	}
	q, options := rewriteWithLimits(q)
	return gojq.Compile(&gojq.Query{FuncDefs: preludeDefinitions(), Term: &gojq.Term{Type: gojq.TermTypeQuery, Query: q}}, append(options,
		gojq.WithVariables([]string{"$_codec", "$_machine"}),
		withCodec("_tojson", (*gojqCodec).toJSON), withCodec("_fromjson", (*gojqCodec).fromJSON), withCodec("_names", (*gojqCodec).keysUnsorted),
		gojq.WithFunction("_arranged", 2, 2, func(v any, args []any) any { return args[0].(*gojqCodec).recordEntryOrder(v, args[1]) }),
		gojq.WithFunction("_isjson", 0, 0, func(v any, _ []any) any { s, ok := v.(string); return ok && isJSON([]byte(s)) }))...)
}

// rewriteIterations replaces each x[] in q with (x | _each_), and each x[]? likewise, because gojq's own
// instruction iterates over an object in sorted order.
func rewriteIterations(q *gojq.Query) {
	walkSyntax(q, func(node any) {
		t, ok := node.(*gojq.Term)
		for ok {
			i := slices.IndexFunc(t.SuffixList, func(s *gojq.Suffix) bool { return s.Iter })
			if i < 0 {
				return
			}
			head, name, rest := *t, iterateFuncName, t.SuffixList[i+1:]
			if head.SuffixList = t.SuffixList[:i]; len(rest) > 0 && rest[0].Optional {
				name, rest = tryIterateFuncName, rest[1:]
			}
			piped := binaryQuery(&gojq.Query{Term: &head}, gojq.OpPipe, callQuery(name))
			*t = gojq.Term{Type: gojq.TermTypeQuery, Query: piped, SuffixList: rest}
		}
	})
}

// formatSubexpressions prints parts of a filter for the user, each as one short line. It undoes the changes of
// rewriteIterations, so that the text looks as it was written.
func formatSubexpressions(parts []*gojq.Query) (texts []string) {
	restore := strings.NewReplacer(" | "+tryIterateFuncName+")", "[]?)", " | "+iterateFuncName+")", "[])")
	for _, q := range parts {
		texts = append(texts, toShortLine(restore.Replace(q.String())))
	}
	return texts
}
