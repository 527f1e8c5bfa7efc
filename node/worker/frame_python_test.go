package worker

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
)

const misbehavingFunction = `import os, sys, time
print("a greeting")
from weir_frames import DROP, BadDocument, serve
def handle(doc):
    if doc == "print":
        print('{"id":1,"done":true}', end="")
        os.write(1, b"from C")
        os.system("echo child; cat")
        sys.stdin.read()
    if doc == "raise": raise KeyError("k")
    if doc == "bad": raise BadDocument("no \ud800")
    if doc == "nan": return float("nan")
    if doc == "long": return "x" * 9000
    if doc == "slow": return time.sleep(0.1)
    return DROP if doc in ("drop", {"is": "spam"}) else None if doc == {"is": "same"} else doc
serve(handle)`

func TestPythonFrameHelper(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "python3")
	dir, err := filepath.Abs("../../internal/compat/testdata/frames")
	if err != nil {
		t.Fatal(err)
	}
	pool, ctx := startFrame(t, Config{Exec: []string{"python3", "-Bc", misbehavingFunction}, Dir: dir, Deadline: 5 * time.Second})
	long := `\"` + strings.Repeat("x", 9000) + `\"`
	for _, tc := range []struct{ name, records, want string }{
		{"values", `{"a": [1, "é"]}| 0 |false|null|`, `"{\"a\":[1,\"\\u00e9\"]}""0""false"`},
		{"dropped documents", "\"drop\"|1\n\"drop\"\n2", `"1\n2"`},
		{"byte order marks", "\ufeff1|\ufeff2\n3|\ufeff[\n4]", `"1""2\n3""[4]"`},
		{"printed text", `1|"print"|2`, `"1""\"print\"""2"`},
		{"exception", `1|"raise"|2`, `"1"!python3: KeyError('k') at <string>:10 "2"`},
		{"bad document", `"bad"|2`, `!python3: no ? "2"`},
		{"two values", `1,2|3`, `!python3: not a JSON document: Extra data: line 1 column 2 (char 1) "3"`},
		{"binary", "\xff", `!python3: the record is not UTF-8 text, or comes from merge: parts `},
		{"indented document", "[\n1\n]", `"[1]"`},
		{"block", "0|1\n\nnull\n2\r|3", `"0""1\n2""3"`},
		{"bad lines in a block", "1\n{\n\"bad\"\n2", `dead2:"{"dead3:"\"bad\"""1""2"`},
		{"frame longer than a read", strings.Repeat(" ", 200_000) + "1|2", `"1""2"`},
		{"long output", "\"long\"\n\"long\"\n1", `"` + long + `\n` + long + `""1"`},
		{"block slower than the deadline", strings.Repeat("\"slow\"\n", 60) + "1", `"1"`},
	} {
		records := makeRecords(strings.Split(tc.records, "|")...)
		b := newFakeBatch(len(records))
		if err := (frameBlockHandler{frameHandler: pool}).handle(ctx, records, b); err != nil {
			t.Fatal(err)
		}
		if got := b.summary(); got != tc.want {
			t.Errorf("%s:\ngot  %.200s\nwant %.200s", tc.name, got, tc.want)
		}
	}
	pool, ctx = startFrame(t, Config{Exec: []string{"python3", "-Bc", misbehavingFunction}, Dir: dir, Document: &Document{Merge: true}})
	merged := new(fakeEmitter)
	if err := withDocuments(&Document{Merge: true}, "r", pool.handleOne)(ctx, makeRecord(`{"is":"spam"}`+"\n"+`{"is":"same"}`), merged); err != nil {
		t.Fatal(err)
	}
	if got, want := formatOutputs(merged), `"{\"is\":\"same\"}"`; got != want {
		t.Errorf("under output: merge, got %s, want %s", got, want)
	}
	if err := pool.handleOne(ctx, makeRecord(`"nan"`), new(fakeEmitter)); !strings.Contains(errText(err), "not JSON compliant") {
		t.Errorf("a result that JSON cannot represent gave the error %v", err)
	}
}
