package step

import (
	"log/slog"
	"strings"
	"testing"

	"weir/internal/expr/parse"
)

func TestParseWarnsOnceOfInvalidUTF8(t *testing.T) {
	for line, want := range map[string]string{
		"a=caf\xe9":     "set encoding on the tap",
		`a="caf\xe9"`:   "escapes",
		`a="\xc3\xa9"`:  "",
		"a=\ufffd b=，é": "",
	} {
		var logged strings.Builder
		r := newTestHarness(t)
		cfg := Config{Settings: Settings{Parse: &parse.Spec{Format: "logfmt"}}, Role: "p", Log: slog.New(slog.NewTextHandler(&logged, nil))}
		r.run(r.startStep(cfg, r.startSinks("")), newBlock("1", line, line))
		if got := logged.String(); !strings.Contains(got, want) || strings.Count(got, "\n") != min(len(want), 1) {
			t.Errorf("%q: got %q, want %q", line, got, want)
		}
	}
}
