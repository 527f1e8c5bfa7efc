package function

import (
	"fmt"
	"strings"
	"testing"

	"weir/internal/tier"
)

func TestLargeOutputsFlowOnWhileTheCallRuns(t *testing.T) {
	tier.Slow(t)
	dir := writeFiles(t, map[string]string{
		"f.py": "def f(n):\n for i in range(abs(n)): yield [i, b'a' * (1 << 20)]\n if n < 0: raise OSError('late')",
		"f.mjs": "export function* f(n) { for (let i = 0; i < Math.abs(n); i++) yield [i, Buffer.alloc(1 << 20, 'a')]\n" +
			"if (n < 0) throw new Error('late') }",
	})
	const file = `,"header":{"weir-record":"file","name":"a.tar"}`
	for _, c := range []struct {
		name, body, fields string
		settings           Settings
		starts             string // of the lines, which are cut at their first comma
		last               string
	}{
		{name: "a failure leaves nothing of small outputs", body: "-60", last: "error *late*"},
		{name: "a failure leaves large outputs", body: "-66", starts: "[0 [1 * [63 ", last: "error *late*"},
		{name: "block", body: `0\n66\n1`, settings: Settings{AlignsResults: true}, starts: "= [0 +[1 * +[63 +[64 +[65 [0 ", last: "done"},
		{name: "file", body: "66", fields: file, settings: Settings{SplitsFiles: true}, starts: "[0 [1 * [64 [65 ", last: "done"},
		{name: "file that must stay one", body: "66", fields: file, last: "poison *needs them as one file*"},
	} {
		for _, source := range []string{"f.py", "f.mjs"} {
			t.Run(source+" "+c.name, func(t *testing.T) {
				c.settings.File, c.settings.Name, c.settings.RecordMax = source, "f", 1024
				stdout, stderr, _ := runRunner(t, dir, c.settings, fmt.Sprintf(`{"id":1,"attempt":1,"body":"%s"%s}`+"\n", c.body, c.fields))
				var starts, last string
				for _, last = range describeResponses(t, stdout)[1] {
					if body, isOutput := strings.CutPrefix(last, "out "); isOutput {
						for line := range strings.SplitSeq(body, "\n") {
							start, _, _ := strings.Cut(line, ",")
							starts += start + " "
						}
					}
				}
				if wantsOutputs := c.starts != ""; !matches(c.starts+"*", starts) || wantsOutputs != (starts != "") || !matches(c.last, last) {
					t.Errorf("got the lines %q and then %.200q, want %q and %q; stderr: %s", starts, last, c.starts, c.last, stderr)
				}
				if got := strings.Count(stdout, `"header":{"name":"a.tar"}`); c.settings.SplitsFiles && got != 66 {
					t.Errorf("%d outputs have the headers of lines, want 66", got)
				}
			})
		}
	}
}
