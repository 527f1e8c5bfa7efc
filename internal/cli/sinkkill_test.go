package cli

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/node/api"
)

// sinkKills is how often TestSinkKilledAgainAndAgain kills.
var sinkKills = flag.Int("sink-kills", 3, "how often the sink is killed")

// TestSinkKilledAgainAndAgain kills -9 the node that writes a file, and starts it again with its data
// dir: each line is there once.
func TestSinkKilledAgainAndAgain(t *testing.T) {
	lines := 10_000 * *sinkKills
	h := newHand(t, copied, "v1", "in=in", "work=work", "out=out")
	writeNumbers(t, h.path("in.txt"), lines)
	for _, n := range h.nodes {
		n.start()
	}
	h.flowing()
	sink := h.place("out")
	for range *sinkKills {
		time.Sleep(700 * time.Millisecond) // of work between two kills
		h.kill(sink)
		sink.start()
	}
	st := h.finish(lines)
	t.Logf("%d records came to the sink again", st.Pipelines[0].Duplicates)
}

const narrow = `
pipeline: narrow
graph: in -> work -> out
roles:
  in:   %s
  work: {exec: [cat], mode: line, nodes: 2}
  out:  {sink: {file: %s/out.txt}}
`

// TestDiskFull fills the disk of a sink: the run waits, says for what, and goes on within two seconds
// of there being space; each line is there once.
func TestDiskFull(t *testing.T) {
	if testing.Short() {
		t.Skip("starts processes")
	}
	t.Parallel()
	if os.Getuid() != 0 {
		t.Skip("it mounts a file system of its own: root alone may")
	}
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=1m"); err != nil {
		t.Skip("no file system of its own:", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	r, dir := upWhile(t, fmt.Sprintf(narrow, counter(1000), disk))
	r.until("records at the sink", allServed)
	stuffing := filepath.Join(disk, "stuffing")
	if err := os.WriteFile(stuffing, make([]byte, 2<<20), 0o600); err == nil {
		t.Fatal("a disk of 1 MiB took 2")
	}
	st := r.until("the sink waits for space", func(st api.Status) bool {
		return st.Pipelines[0].State == "waiting" && strings.Contains(st.Pipelines[0].Reason, "no space left")
	})
	file, _ := strings.CutPrefix(st.Pipelines[0].Reason, "role out on out-1 tries again: write "+disk+"/")
	if file, ok := strings.CutSuffix(file, ": no space left on device: make room there, and the sink goes on"); !ok || file != "out.txt" && file != ".out.txt.seen.new" {
		t.Errorf("it waits for %q, want for space for its file, or for what it remembers of it", st.Pipelines[0].Reason)
	}
	time.Sleep(2 * time.Second) // so that the pauses are as long as they get
	st = r.until("a status", func(api.Status) bool { return true })
	if err := os.Remove(stuffing); err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	before := st.Pipelines[0].RecordsOut
	r.until("more records at the sink", func(st api.Status) bool { return st.Pipelines[0].RecordsOut > before })
	took := time.Since(start)
	n := endCounter(t, dir)
	f := r.end()
	lines, again := linesOf(t, filepath.Join(disk, "out.txt"))
	t.Logf("it went on %v after there was space; %d lines, %d twice", took, lines, again)
	if lines != n || again > 0 || f.LinesOut != uint64(n) {
		t.Errorf("%d lines arrived, %d twice; %+v", lines, again, f)
	}
	promised(t, "the first write with space", took, 2*time.Second)
}
