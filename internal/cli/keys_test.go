package cli

import (
	"bufio"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
)

// keysRound is how often TestKeysKeepTheirOrder has one worker join, one leave and one die.
const keysRound = 10 * time.Second

// TestKeysKeepTheirOrder has nodes join, leave and die under lines of 10,000 keys. The lines of each key arrive once and in their
// order. With -mayhem 400s these are two million lines. A worker has one line of a slot at a time, so a busy machine is slow here.
func TestKeysKeepTheirOrder(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	const rate = 5_000
	tap := strings.Replace(counter(rate), `++$n,`, `++$n + 0, " ", $n % 10000,`, 1)
	h := newHand(t, fmt.Sprintf(`
pipeline: keys
graph: in -> work -> out
edges: {in -> work -> out: {by: key, key: field:2}}
roles:
  in:   %s
  work: {exec: [cat], mode: line, nodes: 4}
  out:  {sink: {file: out.txt}}
`, tap), "v1", "v2", "v3", "in=in", "w1=work", "w2=work", "w3=work", "w4=work", "out=out")
	for _, n := range h.nodes {
		if n.name != "w4" {
			n.start()
		}
	}
	h.flowing()
	paused := h.watchPauses()

	away := h.place("w4")
	for round := range max(1, int(*mayhem/keysRound)) {
		next := time.Now().Add(keysRound)
		away.start()
		h.flowing()
		away = h.place(fmt.Sprint("w", 1+round%4))
		away.leave()
		h.flowing()
		dies := h.place(fmt.Sprint("w", 1+(round+2)%4)) // it leaves in the round after the next
		h.kill(dies)
		time.Sleep(time.Until(next)) // the others have its keys by now
		dies.start()
	}
	t.Logf("the sink got nothing for %v at most", paused())
	h.finish(endCounter(t, h.dir))
	if wrong := inversions(t, h.path("out.txt")); wrong > 0 {
		t.Errorf("%d lines came before an earlier one of their key", wrong)
	}
}

// inversions counts the lines "NUMBER KEY" that come after one of their key with a higher number.
func inversions(t *testing.T, name string) (wrong int) {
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

// watchPauses starts to watch the sink's file. The function that it returns says for how long no line came at most.
func (h *hand) watchPauses() func() time.Duration {
	stop, longest := make(chan struct{}), make(chan time.Duration)
	go func() { // ended by stop
		var most time.Duration
		size, grew := int64(0), time.Now()
		for {
			select {
			case <-stop:
				longest <- max(most, time.Since(grew))
				return
			case <-time.After(10 * time.Millisecond):
			}
			if info, err := os.Stat(h.path("out.txt")); err == nil && info.Size() != size {
				most = max(most, time.Since(grew))
				size, grew = info.Size(), time.Now()
			}
		}
	}()
	return func() time.Duration { close(stop); return <-longest }
}
