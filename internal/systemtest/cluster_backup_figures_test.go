package systemtest

import (
	"cmp"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"os"
	"regexp"
	"syscall"
	"testing"
	"time"

	"weir/internal/run/runmonitor"
	"weir/internal/tier"
	"weir/node/api"
)

// TestFullBackupFigures measures backups of 100 MiB and of 1 GiB of state, which consists of the open window of an
// aggregate with a long, random key for each group. One node has the state, and another one writes the backup.
func TestFullBackupFigures(t *testing.T) {
	tier.In(t, tier.Figures)
	const (
		keyBytes    = 1024
		maxPause    = 3 * time.Second
		maxExtraRSS = 100 << 20
		maxSlowdown = 2 // of the time for each byte
	)
	tc := newTestCluster(t, `
pipeline: p
graph: in -> count -> out
roles:
  in:    {tap: {file: log.jsonl, follow: true}}
  count: {aggregate: {by: {key: .key}, window: {size: 1h, time: .t}, into: {n: count}}}
  out:   {sink: discard}
`, "a=in out", "b=count", "new=in count out")
	tc.waitTimeout = 20 * time.Minute
	log, err := os.Create(tc.path("log.jsonl"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	lines := 0
	appendLine := func(int) {
		key := make([]byte, keyBytes/4*3)
		rand.Read(key)
		if _, err := fmt.Fprintf(log, `{"t":1,"key":"%09d%s"}`+"\n", lines, base64.StdEncoding.EncodeToString(key)); err != nil {
			t.Error(err)
		}
		lines++
	}
	a, b := tc.node("a"), tc.node("b")
	a.start()
	b.start()
	var perMiB []time.Duration
	for _, mib := range []int{100, 1024} {
		for lines < mib<<20/keyBytes {
			appendLine(0)
		}
		tc.awaitStatus("all lines", func(st api.Status) bool { return runmonitor.PipelineOf(st, "p").LinesIn == uint64(lines) })
		stop := feedUntilStopped(t, appendLine)
		rssA, rssB, began := a.peakRSS(), b.peakRSS(), time.Now()
		cmd := a.clusterCommand("backup", "saved", "--full")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		took := time.Since(began)
		stop()
		pauses := regexp.MustCompile(`paused=(\S+)`).FindAllStringSubmatch(a.logTail(), -1)
		pause, err := time.ParseDuration(pauses[len(pauses)-1][1])
		info, statErr := os.Stat(tc.path("saved"))
		if err = cmp.Or(err, statErr); err != nil {
			t.Fatal(err)
		}
		extraA, extraB := max(a.peakRSS(), rssA)-rssA, max(b.peakRSS(), rssB)-rssB
		command := uint64(cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss) << 10 // Linux counts KiB.
		t.Logf("%d MiB: a file of %d MiB in %v, a pause of %v; peak memory: coordinator +%d MiB, owner %d +%d MiB, command %d MiB",
			mib, info.Size()>>20, took, pause, extraA>>20, rssB>>20, extraB>>20, command>>20)
		if pause > maxPause || max(extraA, extraB, command) > maxExtraRSS {
			t.Errorf("want a pause of at most %v, and at most %d MiB more", maxPause, maxExtraRSS>>20)
		}
		perMiB = append(perMiB, took/time.Duration(mib))
	}
	if perMiB[1] > maxSlowdown*perMiB[0] {
		t.Errorf("the time for each MiB grows from %v to %v", perMiB[0], perMiB[1])
	}
	n := tc.replaceAllNodes()
	began := time.Now()
	n.mustRunCluster("restore", "saved")
	t.Logf("the restore takes %v, and %d MiB of memory", time.Since(began), n.peakRSS()>>20)
}
