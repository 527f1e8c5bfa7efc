package systemtest

import (
	"bufio"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
)

// keyChurnInterval is how often TestKeysKeepTheirOrder has one worker join, one leave and one die.
const keyChurnInterval = 10 * time.Second

// TestKeysKeepTheirOrder has nodes join, leave and die while lines with 10,000 keys flow. The lines of each key must
// arrive exactly once and in order. With -mayhem 400s the test sends two million lines. A worker processes one line of
// a slot at a time, so the test is slow on a busy machine.
func TestKeysKeepTheirOrder(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	const rate = 5_000
	tap := strings.Replace(counterRole(rate), `++$n,`, `++$n + 0, " ", $n % 10000,`, 1)
	tc := newTestCluster(t, fmt.Sprintf(`
pipeline: keys
graph: in -> work -> out
edges: {in -> work -> out: {by: key, key: field:2}}
roles:
  in:   %s
  work: {exec: [cat], mode: line, nodes: 4}
  out:  {sink: {file: out.txt}}
`, tap), "v1", "v2", "v3", "in=in", "w1=work", "w2=work", "w3=work", "w4=work", "out=out")
	for _, n := range tc.nodes {
		if n.name != "w4" {
			n.start()
		}
	}
	tc.awaitOutput()
	paused := tc.watchOutputGaps()

	away := tc.node("w4")
	for round := range max(1, int(*mayhemDuration/keyChurnInterval)) {
		next := time.Now().Add(keyChurnInterval)
		away.start()
		tc.awaitOutput()
		away = tc.node(fmt.Sprint("w", 1+round%4))
		away.stopGracefully()
		tc.awaitOutput()
		victim := tc.node(fmt.Sprint("w", 1+(round+2)%4)) // The victim leaves gracefully two rounds later.
		tc.kill(victim)
		time.Sleep(time.Until(next)) // By then, the other workers have taken over its keys.
		victim.start()
	}
	t.Logf("the sink got nothing for %v at most", paused())
	tc.finishAndCheck(stopCounter(t, tc.dir))
	if wrong := countInversions(t, tc.path("out.txt")); wrong > 0 {
		t.Errorf("%d lines came before an earlier one of their key", wrong)
	}
}

// countInversions counts the lines of the form "NUMBER KEY" that follow a line with the same key and a higher number.
func countInversions(t *testing.T, name string) (wrong int) {
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	last := make(map[int]int)
	for s := bufio.NewScanner(f); s.Scan(); {
		var n, key int
		if _, err := fmt.Sscan(s.Text(), &n, &key); err != nil {
			t.Fatal(err)
		}
		if before, seen := last[key]; seen && n < before {
			wrong++
		}
		last[key] = n
	}
	return wrong
}

// watchOutputGaps starts watching the sink's file. The returned function stops watching, and returns the longest time
// for which the file did not grow.
func (tc *testCluster) watchOutputGaps() func() time.Duration {
	stop, longest := make(chan struct{}), make(chan time.Duration)
	go func() { // exits when stop is called
		var maxGap time.Duration
		size, grewAt := int64(0), time.Now()
		for {
			select {
			case <-stop:
				longest <- max(maxGap, time.Since(grewAt))
				return
			case <-time.After(10 * time.Millisecond):
			}
			if info, err := os.Stat(tc.path("out.txt")); err == nil && info.Size() != size {
				maxGap = max(maxGap, time.Since(grewAt))
				size, grewAt = info.Size(), time.Now()
			}
		}
	}()
	return func() time.Duration { close(stop); return <-longest }
}
