package write

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/stream"
)

func TestCSVFormulasAreEscapedWithOneWarning(t *testing.T) {
	for _, tc := range []struct {
		keep       bool
		line, want string
		warnings   int
	}{
		{false, `{"a":"+49 30","b":"@ann"}`, "a,b\n'+49 30,'@ann\n", 1},
		{false, `{"@t":1}`, "'@t\n1\n", 1},
		{false, `{"a":"-1.5","b":"x=y"}`, "a,b\n-1.5,x=y\n", 0},
		{true, `{"@t":"=1,2","b":"@ann"}`, "@t,b\n\"=1,2\",@ann\n", 0},
	} {
		var out, logs bytes.Buffer
		env := connector.SinkEnv{SinkOptions: connector.SinkOptions{CSV: true, KeepFormulas: tc.keep}}
		env.Log = slog.New(slog.NewTextHandler(&logs, nil))
		err := autoFlushSink{CSVWriter(env, Writer(&out, "out"))}.Write(t.Context(), []stream.Record{{Out: stream.Out{Body: []byte(tc.line)}}}, stream.Seen{})
		if out.String() != tc.want || strings.Count(logs.String(), "formulas: keep") != tc.warnings || err != nil {
			t.Errorf("%s: got %q, %v, %s; want %q", tc.line, &out, err, &logs, tc.want)
		}
	}
}
