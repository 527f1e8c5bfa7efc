package step

import (
	"log/slog"
	"strings"
	"testing"

	"weir/internal/step/parse"
)

func TestParseWarnsOfBytes(t *testing.T) {
	for line, want := range map[string]string{
		"a=caf\xe9":     "set encoding on the tap",
		`a="caf\xe9"`:   "escapes",
		`a="\xc3\xa9"`:  "",
		"a=\ufffd b=，é": "",
	} {
		var said strings.Builder
		r := newRig(t)
		cfg := Config{Settings: Settings{Parse: &parse.Spec{Format: "logfmt"}}, Role: "p", Log: slog.New(slog.NewTextHandler(&said, nil))}
		r.run(r.step(cfg, r.sinks("")), block("1", line, line))
		if got := said.String(); !strings.Contains(got, want) || strings.Count(got, "\n") != min(len(want), 1) {
			t.Errorf("%q: got %q, want %q", line, got, want)
		}
	}
}
