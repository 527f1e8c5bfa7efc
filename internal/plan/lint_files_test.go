package plan

import (
	"fmt"
	"strings"
	"testing"

	"weir/internal/pipefile"
)

func TestLintFindsFileVariablesWithoutTheirSettings(t *testing.T) {
	const sink = "sink: {directory: out}"
	for _, tc := range []struct{ work, out, want string }{
		{`sh: 'cp "$WEIR_INPUT" "$WEIR_OUTPUT"', input: path, output: files`, sink, ""},
		{`sh: 'cp "$WEIR_INPUT" "$WEIR_OUTPUT"', output: files`, sink, "role work uses $WEIR_INPUT, which will be empty: add input: path"},
		{`exec: [bash, -c, 'cp "$WEIR_INPUT" "$WEIR_OUTPUT"'], input: path`, sink, "role work uses $WEIR_OUTPUT, which will be empty: add output: files"},
		{`sh: 'cat "$WEIR_OUTPUT_DIR"'`, sink, ""},
		{`sh: cat`, `sink: {sh: 'cat "$WEIR_INPUT"'}`,
			"role out uses $WEIR_INPUT, which will be empty: move the command to a role of its own, with input: path"},
	} {
		text := fmt.Sprintf("pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: {glob: 'in/*'}, records: file}\n  work: {%s}\n  out: {%s}\n", tc.work, tc.out)
		f, err := pipefile.Parse("/p/weir.yaml", []byte(text), nil, Resolve)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, problem := range New(f, RunMode{}).Lint() {
			got = append(got, problem.Text)
		}
		if strings.Join(got, "; ") != tc.want {
			t.Errorf("%s\n got %q\nwant %q", text, got, tc.want)
		}
	}
}
