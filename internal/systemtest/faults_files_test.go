package systemtest

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"weir/internal/tier"
	"weir/node/api"
)

const picturesPipeline = `
pipeline: pictures
graph: in -> work -> out
roles:
  in:   {tap: {glob: '%s/**'}, records: file, shared: true, takeover: 1s, nodes: 2}
  work: {sh: 'sleep .05; cat; echo "$WEIR_HEADER_NAME"', nodes: 4}
  out:  {sink: {directory: out}, nodes: 2}
`

// TestFileRecordsSurviveKills sends 500 files through a program on 4 nodes, and kills one worker, one reader and one
// writer. The output must have one complete file for each input, under the same name, and nothing else.
func TestFileRecordsSurviveKills(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelWithNodes(t, nodesOfUp)
	const n = 500
	in, want := t.TempDir(), make(map[string]string)
	random := rand.NewChaCha8([32]byte{})
	for i := range n {
		name := fmt.Sprintf("%d/%d.png", i%3, i)
		body := make([]byte, i*100)
		_, _ = random.Read(body) // never fails
		path := filepath.Join(in, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, body, 0o600); err != nil {
			t.Fatal(err)
		}
		want[name] = fmt.Sprintf("%s%d.png\n", body, i)
	}
	r, dir := startUpRun(t, fmt.Sprintf(picturesPipeline, in))
	st := r.awaitStatus("files at the sink", func(st api.Status) bool {
		return isDelivering(st) && st.Pipelines[0].RecordsOut > n/10
	})
	for _, victim := range []string{"in-2", "work-2", "out-2"} { // Spare in-1, which serves the status.
		i := slices.IndexFunc(st.Nodes, func(n api.Node) bool { return n.ID == victim })
		if err := syscall.Kill(st.Nodes[i].PID, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
	}
	stats := r.waitForStats()
	t.Logf("%d records were sent again", stats.Redelivered)
	if stats.Redelivered == 0 || stats.DeadLetters > 0 {
		t.Errorf("%d records were sent again, %d are dead letters", stats.Redelivered, stats.DeadLetters)
	}
	out := filepath.Join(dir, "out")
	err := filepath.WalkDir(out, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		got, err := os.ReadFile(path)
		name, _ := filepath.Rel(out, path)
		if body, ok := want[name]; !ok || string(got) != body {
			t.Errorf("%s has %d bytes, want %d", name, len(got), len(body))
		}
		delete(want, name)
		return err
	})
	if err != nil || len(want) > 0 {
		t.Errorf("%d files are missing, %v", len(want), err)
	}
}
