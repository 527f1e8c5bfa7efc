package read

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"testing"

	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

func runShell(t *testing.T, dir, script string) {
	t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

func TestLagOfFiles(t *testing.T) {
	dir := t.TempDir()
	a, b := taptest.WriteFile(t, dir, "a", "one\ntwo\n"), taptest.WriteFile(t, dir, "b", "three\nfour")
	for name, c := range map[string]struct {
		tap  func(text.Config) (stream.Tap, error)
		cfg  text.Config
		want [][2]int64 // bytes and files, before the first record and after each
	}{
		"file":         {fileTapFactory(a), text.Config{}, [][2]int64{{8, 1}, {4, 1}, {0, 0}}},
		"shared file":  {fileTapFactory(a), text.Config{Shared: true}, [][2]int64{{8, 1}, {4, 1}, {0, 0}}},
		"glob":         {globTapFactory(dir + "/*"), text.Config{}, [][2]int64{{18, 2}, {14, 2}, {10, 1}, {4, 1}, {0, 0}}},
		"own order":    {globTapFactory(b, a), text.Config{}, [][2]int64{{18, 2}, {12, 2}, {8, 1}, {4, 1}, {0, 0}}},
		"whole files":  {globTapFactory(dir + "/*"), text.Config{Files: true}, [][2]int64{{18, 2}, {10, 1}, {0, 0}}},
		"a whole file": {fileTapFactory(a), text.Config{Files: true}, [][2]int64{{8, 1}, {0, 0}}},
		"csv":          {fileTapFactory(a), text.Config{CSV: true}, [][2]int64{{8, 1}, {0, 0}}},
	} {
		t.Run(name, func(t *testing.T) {
			plain, err := c.tap(c.cfg)
			if err != nil {
				t.Fatal(err)
			}
			for _, tp := range []stream.Tap{plain, plain.(stream.RereadTap).SkipHistory(nil)} {
				_, all := taptest.ReadPositions(t, tp, len(c.want)-1)
				for i, at := range append([]stream.Position{nil}, all...) {
					taptest.WantLag(t, tp, at, c.want[i][0], c.want[0][0], c.want[i][1])
				}
			}
		})
	}
}

func TestLagOfSeveralPartitions(t *testing.T) {
	dir := t.TempDir()
	for i := range 20 {
		taptest.WriteFile(t, dir, fmt.Sprint(i), strings.Repeat("line\n", 20))
	}
	shared, _ := NewGlobTap([]string{dir + "/*"}, text.Config{Shared: true})
	taptest.WantLag(t, shared, nil, 2000, 2000, 20)
	taptest.WantLag(t, &rangesTap{path: dir + "/0", rangeBytes: 30}, nil, 100, 100, 1)
}

// The lag of a second run is the new input: the rest of a file that has grown, and a new file, but not a renamed one.
func TestLagOfSecondRun(t *testing.T) {
	dir := t.TempDir()
	taptest.WriteFile(t, dir, "a", "one\n")
	taptest.WriteFile(t, dir, "b", "two\n")
	taptest.WriteFile(t, dir, "c", "three\n")
	first, _ := NewGlobTap([]string{dir + "/*"}, text.Config{})
	r, all := taptest.ReadPositions(t, first.(stream.RereadTap).SkipHistory(nil), 3)
	_, _, _ = r.Next(t.Context()) // Reach EOF.
	ledger, err := r.(stream.HistoryReader).ReadHistory(t.Context(), all[2], true)
	if err != nil {
		t.Fatal(err)
	}
	runShell(t, dir, "echo more >>b; mv c renamed; echo newest >d")
	for total, cfg := range map[int64]text.Config{26: {}, 0: {Watch: true}} {
		second, _ := NewGlobTap([]string{dir + "/*"}, cfg)
		taptest.WantLag(t, second.(stream.RereadTap).SkipHistory(ledger), nil, 12, total, 2)
	}
}

// The lag of a compressed file is in stored bytes, although positions count its text.
func TestLagOfCompressedFiles(t *testing.T) {
	const lines = 20_000
	var content bytes.Buffer
	for random := rand.New(rand.NewPCG(1, 2)); content.Len() < lines*33; {
		fmt.Fprintf(&content, "%016x%016x\n", random.Uint64(), random.Uint64())
	}
	for _, name := range []string{"in.gz", "in.zst"} {
		packed := taptest.Compress(t, name, content.String())
		size := int64(len(packed))
		tp, _ := NewFileTap(taptest.WriteFile(t, t.TempDir(), name, packed), text.Config{})
		taptest.WantLag(t, tp, nil, size, size, 1)
		r, all := taptest.ReadPositions(t, tp, lines)
		_, _, _ = r.Next(t.Context()) // Reach EOF.
		if got := taptest.TotalLag(t, tp, all[lines/4]).Behind; got < size*70/100 || got > size*80/100 {
			t.Errorf("%s: after a quarter of its lines, %d of %d bytes are left", name, got, size)
		}
		taptest.WantLag(t, tp, all[lines-1], 0, size, 0)
	}
}

func TestLagOfFollowedFile(t *testing.T) {
	const later = "touch -t 209901010000 "
	packed := int64(len(taptest.Compress(t, ".gz", "three\n")))
	for name, c := range map[string]struct {
		script        string
		behind, files int64 // after the first of the lines "one" and "two"
	}{
		"it grew":         {"echo three >>log", 10, 1},
		"half a line":     {"printf thr >>log", 4, 1},
		"renamed":         {"mv log log.1", 4, 1},
		"rotated":         {"mv log log.1; echo three >log", 10, 2},
		"rotated twice":   {"mv log log.2; echo three >log.1; " + later + "log.1; echo four >log; echo other >log.err", 15, 3},
		"copied":          {"cp log log.1; echo 'three and more' >log", 19, 2},
		"then compressed": {"mv log log.2; cp ../three.gz log.1.gz; " + later + "log.1.gz; echo four >log", 9 + packed, 3},
	} {
		for _, cfg := range []text.Config{{}, {Block: true}} {
			t.Run(fmt.Sprint(name, ", blocks ", cfg.Block), func(t *testing.T) {
				dir := t.TempDir()
				taptest.WriteFile(t, dir, "three.gz", taptest.Compress(t, ".gz", "three\n"))
				tp, _ := NewFollowTap(taptest.WriteFile(t, dir, "logs/log", "one\n"), cfg)
				_, all := taptest.ReadPositions(t, tp, 1)
				taptest.WantLag(t, tp, all[0], 0, 0, 0)
				runShell(t, dir+"/logs", "echo two >>log; "+c.script)
				taptest.WantLag(t, tp, all[0], c.behind, 0, c.files)
				if name != "copied" { // A copy can only be recognized by the text before a position.
					taptest.WantLag(t, tp, nil, c.behind+4, 0, c.files)
				}
				if blocks, ok := tp.(stream.RereadTap); ok {
					ledger, _ := blocks.ReadHistory(t.Context(), "", nil, all[0])
					taptest.WantLag(t, blocks.SkipHistory(ledger), nil, c.behind, 0, c.files)
				}
			})
		}
	}
}

func TestLagOfMissingFile(t *testing.T) {
	dir := t.TempDir()
	tp, _ := NewFollowTap(dir+"/log", text.Config{})
	taptest.WantLag(t, tp, nil, 0, 0, 0)
	if err := os.Remove(dir); err != nil {
		t.Fatal(err)
	}
	if lag, err := tp.(stream.LagTap).Lag(t.Context(), "", nil); err == nil {
		t.Errorf("without its directory the lag is %+v", lag)
	}
}
