package cli

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/api"
)

var (
	mayhem     = flag.Duration("mayhem", tier.Size(4*time.Second, time.Minute), "how long TestMayhem kills processes")
	mayhemSeed = flag.Uint64("mayhem-seed", tier.Size(1, rand.Uint64()), "what fixes whom it kills")
)

// TestMayhem kills -9 taps, workers, sinks and whoever leads, one of them every 2 s, under 20,000
// lines a second, and starts each again: every line is at the sink once, and none is a dead letter.
func TestMayhem(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak, tier.Figures)
	const (
		rate   = 20_000
		every  = 2 * time.Second
		rssMax = 200  // MiB, of every node
		window = 4096 // records that a link may have un-acked
	)
	lines := rate * int(*mayhem/time.Second)
	h := newHand(t, fmt.Sprintf(`
pipeline: mayhem
graph: in -> work -> pass -> out
roles:
  in:   {tap: {generate: {records: %d, size: 60, rate: %d}}, records: line}
  work: {exec: [perl, -pe, 'BEGIN { $| = 1 } s/$/ x/'], mode: line, nodes: 2}
  pass: {exec: [cat], mode: line, nodes: 2}
  out:  {sink: {file: out.txt}}
`, lines, rate), "v1", "v2", "v3", "in=in", "w1=work", "w2=work", "p1=pass", "p2=pass", "out=out")
	for _, n := range h.nodes {
		n.start()
	}
	t.Logf("-mayhem %v -mayhem-seed %d", *mayhem, *mayhemSeed)
	random := rand.New(rand.NewPCG(*mayhemSeed, 0))
	h.flowing()
	h.until("three voters", votes(3))

	victims := []string{"in", "w1", "w2", "p1", "p2", "out", "leader"}
	killed := make(map[string]int)
	var again, read, kills, rss uint64
	for end := time.Now().Add(*mayhem); time.Now().Before(end); kills++ {
		next := time.Now().Add(every)
		st := h.until("a leader", func(st api.Status) bool {
			return st.Quorum && st.Leader != "" && len(st.Pipelines) == 1
		})
		what := victims[random.IntN(len(victims))]
		name := what
		if what == "leader" {
			name = st.Leader
		}
		victim := h.place(name)
		if victim.cmd == nil {
			continue // who is away still leads for those who have not noticed
		}
		killed[what]++
		switch victim.name {
		case "in":
			read += victim.read() // of this life of the tap
		case "out":
			again += victim.counts().Duplicates // of this life of the sink
		}
		rss = max(rss, victim.rss())
		h.kill(victim)
		time.Sleep(time.Duration(random.IntN(1000)) * time.Millisecond) // away for a short time or a long one
		victim.start()
		time.Sleep(time.Until(next)) // the pace of the kills
	}
	h.finish(lines)
	again += h.place("out").counts().Duplicates
	read += h.place("in").read()
	for _, n := range h.nodes {
		rss = max(rss, n.rss())
	}
	// A tap goes on at the oldest record that was not acked. Where records of a dead worker are still on their way,
	// one by one, that is older than a window; what one costs that dies alone is TestTapKilledAgainAndAgain's.
	reread := read - min(read, uint64(lines))
	t.Logf("killed %v; the sink was given %d records that it had, the tap had read %d again", killed, again, reread)
	if most := kills*window + reread; again > most {
		t.Errorf("%d records came again after %d kills: at most %d", again, kills, most)
	}
	tier.AtMost(t, "peak MiB of a node", mib(rss), rssMax)
	letters := h.deadLetters()
	if strings.Contains(string(letters), `"role"`) {
		t.Errorf("dead letters of innocent records:\n%s", letters)
	}
}

// mib is a number of bytes in MiB, rounded up.
func mib[T int64 | uint64](bytes T) T { return (bytes + 1<<20 - 1) >> 20 }

// rss is the most memory that the process has had, in bytes.
func (n *started) rss() uint64 {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.cmd.Process.Pid))
	if err != nil {
		n.hand.t.Fatal(err)
	}
	_, after, _ := strings.Cut(string(b), "VmHWM:")
	kib, err := strconv.ParseUint(strings.Fields(after)[0], 10, 64)
	if err != nil {
		n.hand.t.Fatal(err)
	}
	return kib << 10
}
