package compat

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
)

const framesWorker = `from weir_frames import DROP, BadDocument, serve

def score(doc):
    print("printed text is no response")
    if "ms" not in doc:
        raise BadDocument("the field ms is missing")
    return {"slow": doc["ms"] > 500} if doc["ms"] else DROP

serve(score)
`

// Releases 0.6.0 to 0.9.0 had users copy the module weir_frames.py beside their programs. Those copies must keep working.
func TestCopyOfWeirFrames(t *testing.T) {
	tier.Slow(t)
	tier.Need(t, "python3")
	t.Parallel()
	module, err := os.ReadFile(filepath.Join("testdata", "frames", "weir_frames.py"))
	must(t, err)
	for name, c := range map[string]struct {
		records, settings string
		want              []string
	}{
		"lines":  {"line", "", []string{`{"slow":false}`, `{"slow":true}`}},
		"blocks": {"block", "", []string{`{"slow":false}`, `{"slow":true}`}},
		"merge":  {"line", ", output: merge, remember: true", []string{`{"ms":20,"slow":false}`, `{"ms":740,"slow":true}`}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSandbox(t)
			s.write("weir_frames.py", string(module))
			s.write("score.py", framesWorker)
			s.write("in.txt", `{"ms":740}`+"\n"+`{"ms":0}`+"\n{}\n"+`{"ms":20}`+"\n")
			s.write("p.yaml", "pipeline: p\ngraph: in -> work -> out\nroles:\n"+
				"  in: {tap: {file: in.txt}, records: "+c.records+"}\n"+
				"  work: {exec: [python3, score.py], mode: frame, backoff: 1ms"+c.settings+"}\n"+
				"  out: {sink: {file: out.txt}}\n")
			s.run(currentBinary, "run", "p.yaml", "--data-dir", "d")
			if got := slices.Sorted(strings.FieldsSeq(s.read("out.txt"))); !slices.Equal(got, c.want) {
				t.Errorf("the sink has %q, want %q", got, c.want)
			}
			letters := listDeadLetters(s, "--data-dir", "d")
			if len(letters) != 1 || !strings.Contains(letters[0].Reason, "the field ms is missing") {
				t.Errorf("the dead letters are %+v, want that of the document without ms", letters)
			}
		})
	}
}
