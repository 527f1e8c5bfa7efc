package pipefile_test

import (
	"fmt"
	"strings"
	"testing"

	"weir/internal/specfile"
)

// repeatNumbered joins n copies of text, and replaces # in each copy with its index.
func repeatNumbered(n int, text, sep string) string {
	texts := make([]string, n)
	for i := range texts {
		texts[i] = strings.ReplaceAll(text, "#", fmt.Sprint(i))
	}
	return strings.Join(texts, sep)
}

// BenchmarkLint parses and lints each file at two sizes that differ by a factor of ten, to expose superlinear growth.
func BenchmarkLint(b *testing.B) {
	const one = "pipeline: p\ngraph: in -> w -> out\nroles:\n  in: {tap: stdin}\n  out: {sink: stdout}\n  w:\n"
	for _, tc := range []struct {
		name string
		n    int
		file func(n int) string
	}{
		{"taps and sinks", 49, func(n int) string {
			return "pipeline: p\ngraph: " + repeatNumbered(n, "t#", ", ") + " -> w -> " + repeatNumbered(n, "s#", ", ") + "\nroles:\n  w: {exec: [cat]}\n" +
				repeatNumbered(n, "  t#: {tap: {glob: 'in#/*.log'}}\n  s#: {sink: {file: out#.txt}}\n", "")
		}},
		{"taps and programs", 49, func(n int) string {
			return "pipeline: p\ngraph: " + repeatNumbered(n, "t#", ", ") + " -> w -> " + repeatNumbered(n, "w#", ", ") + " -> out\nroles:\n" +
				"  out: {sink: stdout}\n  w: {exec: [cat]}\n" + repeatNumbered(n, "  t#: {tap: {file: in#.log}}\n  w#: {exec: [cat]}\n", "")
		}},
		{"variables in a list", 1000, func(n int) string { return one + "    exec: [echo, " + repeatNumbered(n, "'${V#}'", ", ") + "]\n" }},
		{"variables in lines", 1000, func(n int) string { return one + "    exec:\n" + repeatNumbered(n, "    - a${V#}\n", "") }},
		{"variables in a text", 1000, func(n int) string { return one + "    exec: [echo, '" + repeatNumbered(n, "${V#}", " ") + "']\n" }},
		{"variables in a filter", 1000, func(n int) string { return one + "    jq: '[" + repeatNumbered(n, "${V#}", ",") + "]'\n" }},
		{"variables in a URL", 1000, func(n int) string { return one + "    http: http://127.0.0.1/" + repeatNumbered(n, "${V}", "/") + "\n" }},
	} {
		for _, n := range []int{tc.n, 10 * tc.n} {
			b.Run(fmt.Sprint(tc.name, "/", n), func(b *testing.B) {
				text := []byte(tc.file(n))
				b.Setenv("V", "value")
				for b.Loop() {
					f, err := specfile.Parse("p.yaml", text, nil)
					if err != nil {
						b.Fatal(err)
					}
					f.Lint()
					_ = f.Unset()
				}
			})
		}
	}
}
