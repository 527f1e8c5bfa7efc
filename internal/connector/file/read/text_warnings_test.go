package read_test

import (
	"strings"
	"testing"

	"weir/internal/connector/file/read"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
)

func TestWarningsOfText(t *testing.T) {
	dated := text.Config{Events: &text.Events{Start: "^2026"}}
	indented := text.Config{Events: &text.Events{Continue: "^\t"}}
	for _, tc := range []struct {
		cfg        text.Config
		text, want string
	}{
		{dated, "2026 \ufffd é\n", ""},
		{text.Config{Events: criTraceEvents}, "1 stdout P \xc3\n2 stdout F \xa9\n", ""},
		{text.Config{}, "\xb4\xed\n", ""},
		{text.Config{Encoding: "gbk"}, "\xb4\n\xff\n", "do not fit the encoding"},
		{text.Config{Encoding: "utf-16"}, "a\x00b", "do not fit the encoding"},
		{text.Config{Encoding: "utf-16"}, "\xfd\xff\n\x00", ""},
		{text.Config{Encoding: "latin1"}, "café\n", ""},
		{text.Config{Encoding: "latin1"}, "\ufeffcafé\n", ""},
		{dated, "\x1b[32m2026 a\n\x1b[32m2026 b\n", "start matches no line"},
		{dated, " at a\n at b\n at c\n2026 d\n", ""},
		{dated, "2026 a\n at b\n at c\n", ""},
		{text.Config{Events: criTraceEvents}, "1 stdout F  a\n2 stdout F  b\n", "start matches no line"},
		{indented, "a\n  at b\nc\n", "continue matches no line"},
		{indented, "a\nb\nc\n", ""},
		{dated, "2026 a\n2026 b\r at c\r2026 d\n", "CR alone"},
		{dated, "2026 a 10%\r20%\r\n2026 b\r\n", ""},
		{dated, `C:\new\x` + "\n", ""},
		{indented, "\ta\n\tb\n", "continue matches every line"},
		{indented, "a\n b\nc\n\td\n", ""},
	} {
		dir := t.TempDir()
		taptest.WriteFile(t, dir, "a", tc.text)
		taptest.WriteFile(t, dir, "b", tc.text)
		for _, block := range []bool{false, true} {
			cfg, said := withCapturedLog(tc.cfg)
			cfg.Block = block
			_, _, err := taptest.ReadCSV(t, taptest.Must(read.NewGlobTap([]string{dir + "/*"}, cfg)), nil)
			if got := said.String(); err != nil || !strings.Contains(got, tc.want) || strings.Count(got, "\n") != min(len(tc.want), 1) {
				t.Errorf("%q: got %q, %v; want %q", tc.text, got, err, tc.want)
			}
		}
	}
}

// A stream has no end at which the event pattern could be evaluated.
func TestWarningsOfAStream(t *testing.T) {
	for want, events := range map[string]*text.Events{"start matches no line": {Start: "^2026"}, "continue matches no line": {Continue: "^\t"}} {
		events.Wait = 1
		cfg, said := withCapturedLog(text.Config{Events: events})
		src := make(channelSource, 1)
		r := text.NewLiveReader(cfg, src)
		for _, line := range []string{"a\n", " b\n"} {
			src <- line
			if _, _, err := r.Next(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if got := said.String(); !strings.Contains(got, want) || strings.Count(got, "\n") != 1 {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
