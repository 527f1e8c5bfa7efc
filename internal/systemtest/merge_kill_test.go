package systemtest

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
)

// TestMergeKilled kills the nodes of a merge in turn. Of its three branches, one drops every third record, one triples
// each record, and one fails on every hundredth. Each record must end as one row, or as one dead letter that names the
// branch.
func TestMergeKilled(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	tc := newTestCluster(t, fmt.Sprintf(`
pipeline: merges
graph: |
  in -> drops, triples, fails -> m -> out
  fails.dead -> failed
  m.dead -> dropped
roles:
  in:      %s
  drops:   {exec: [jq, --unbuffered, -c, 'if (.body|tonumber) %% 3 == 0 then {id, done: true} else {id, body, done: true} end'], mode: frame}
  triples: {exec: [jq, --unbuffered, -c, '{id, body}, {id, body}, {id, body, done: true}'], mode: frame}
  fails:   {exec: [jq, --unbuffered, -c, 'if (.body|tonumber) %% 100 == 0 then {id, error: "bad", poison: true} else {id, body, done: true} end'], mode: frame}
  m:       {merge: text, sep: ','}
  out:     {sink: {file: out.txt}}
  failed:  {sink: {file: failed.txt}}
  dropped: {sink: {file: dropped.txt}}
`, counterRole(1000)), "v1", "v2", "v3=in", "b1=drops", "b2=triples", "b3=fails", "m1=m", "m2=m", "out=out", "f=failed", "d=dropped")
	for _, n := range tc.nodes {
		n.start()
	}
	tc.awaitOutput()
	deaths := 0
	for end := time.Now().Add(*mayhemDuration); time.Now().Before(end); deaths++ {
		n := tc.node(fmt.Sprint("m", 1+deaths%2))
		tc.kill(n)
		time.Sleep(mergeKillInterval / 2)
		n.start()
		time.Sleep(mergeKillInterval / 2)
	}
	lines := stopCounter(t, tc.dir)
	count := make(map[string]int)
	tc.waitFor("each record has ended", func() bool {
		clear(count)
		for _, name := range []string{"out.txt", "failed.txt", "dropped.txt"} {
			b, err := os.ReadFile(tc.path(name))
			if err != nil {
				return false
			}
			for line := range bytes.Lines(b) {
				count[name+" "+strings.TrimSpace(string(line))]++
			}
		}
		return len(count) >= lines
	})
	for i := 1; i <= lines; i++ {
		want, times := fmt.Sprintf("out.txt %d,%d,%d,%d,%d", i, i, i, i, i), 1
		switch {
		case i%100 == 0:
			want = fmt.Sprintf("failed.txt %d", i)
		case i%3 == 0:
			want, times = fmt.Sprintf("dropped.txt %d", i), 4 // one line for each part that arrived
		}
		if count[want] != times {
			t.Errorf("%q came %d times", want, count[want])
		}
	}
	t.Logf("%d records, the merge was killed %d times", lines, deaths)
}

// mergeKillInterval is how often a node of the merge is killed.
const mergeKillInterval = 5 * time.Second
