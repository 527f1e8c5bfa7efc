package tap

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/servertest"
	"weir/stream"
)

// lagOf returns the sum of the lags of all partitions after a position.
func lagOf(t *testing.T, tp stream.Tap, at stream.Position) (sum stream.Lag) {
	t.Helper()
	parts, err := tp.Partitions(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, part := range parts {
		lag, err := tp.(stream.LagTap).Lag(t.Context(), part, at)
		if err != nil {
			t.Fatal(err)
		}
		sum = stream.Lag{Unit: lag.Unit, Behind: sum.Behind + lag.Behind, Total: sum.Total + lag.Total, Files: sum.Files + lag.Files}
	}
	return sum
}

func wantLag(t *testing.T, tp stream.Tap, at stream.Position, behind, total, files int64) {
	t.Helper()
	if got, want := lagOf(t, tp, at), (stream.Lag{Unit: stream.LagBytes, Behind: behind, Total: total, Files: files}); got != want {
		t.Errorf("the lag is %+v, want %+v", got, want)
	}
}

// positions opens a tap at its start, and returns the positions after its first n records.
func positions(t *testing.T, tp stream.Tap, n int) (r stream.Reader, all []stream.Position) {
	t.Helper()
	r, err := open(t, tp, nil)
	for i := 0; i < n && err == nil; i++ {
		var at stream.Position
		_, at, err = nextOf(t, r, time.Minute)
		all = append(all, at)
	}
	if err != nil {
		t.Fatal(err)
	}
	return r, all
}

func inShell(t *testing.T, dir, script string) {
	t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

func TestLagOfFiles(t *testing.T) {
	dir := t.TempDir()
	a, b := write(t, dir, "a", "one\ntwo\n"), write(t, dir, "b", "three\nfour")
	for name, c := range map[string]struct {
		tap  func(Config) (stream.Tap, error)
		cfg  Config
		want [][2]int64 // bytes and files, before the first record and after each
	}{
		"file":         {file(a), Config{}, [][2]int64{{8, 1}, {4, 1}, {0, 0}}},
		"shared file":  {file(a), Config{Shared: true}, [][2]int64{{8, 1}, {4, 1}, {0, 0}}},
		"glob":         {globOf(dir + "/*"), Config{}, [][2]int64{{18, 2}, {14, 2}, {10, 1}, {4, 1}, {0, 0}}},
		"own order":    {globOf(b, a), Config{}, [][2]int64{{18, 2}, {12, 2}, {8, 1}, {4, 1}, {0, 0}}},
		"whole files":  {globOf(dir + "/*"), Config{Files: true}, [][2]int64{{18, 2}, {10, 1}, {0, 0}}},
		"a whole file": {file(a), Config{Files: true}, [][2]int64{{8, 1}, {0, 0}}},
		"csv":          {file(a), Config{CSV: true}, [][2]int64{{8, 1}, {0, 0}}},
	} {
		t.Run(name, func(t *testing.T) {
			plain, err := c.tap(c.cfg)
			if err != nil {
				t.Fatal(err)
			}
			for _, tp := range []stream.Tap{plain, plain.(stream.RereadTap).Beyond(nil)} {
				_, all := positions(t, tp, len(c.want)-1)
				for i, at := range append([]stream.Position{nil}, all...) {
					wantLag(t, tp, at, c.want[i][0], c.want[0][0], c.want[i][1])
				}
			}
		})
	}
}

func TestLagOfSeveralPartitions(t *testing.T) {
	dir := t.TempDir()
	for i := range 20 {
		write(t, dir, fmt.Sprint(i), strings.Repeat("line\n", 20))
	}
	shared, _ := Glob([]string{dir + "/*"}, Config{Shared: true})
	wantLag(t, shared, nil, 2000, 2000, 20)
	wantLag(t, &rangesTap{path: dir + "/0", each: 30}, nil, 100, 100, 1)
}

// A second run is behind by what is new: the rest of a file that grew, and a new file, but not a file that was renamed.
func TestLagBeyondLedger(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, "a", "one\n")
	write(t, dir, "b", "two\n")
	write(t, dir, "c", "three\n")
	first, _ := Glob([]string{dir + "/*"}, Config{})
	r, all := positions(t, first.(stream.RereadTap).Beyond(nil), 3)
	_, _, _ = r.Next(t.Context()) // the end
	ledger, err := r.(stream.LedgerReader).Ledger(t.Context(), all[2], true)
	if err != nil {
		t.Fatal(err)
	}
	inShell(t, dir, "echo more >>b; mv c renamed; echo newest >d")
	for total, cfg := range map[int64]Config{26: {}, 0: {Watch: true}} {
		second, _ := Glob([]string{dir + "/*"}, cfg)
		wantLag(t, second.(stream.RereadTap).Beyond(ledger), nil, 12, total, 2)
	}
}

// The lag of a compressed file is in its own bytes, though positions are in its text.
func TestLagOfCompressedFiles(t *testing.T) {
	const lines = 20_000
	var text bytes.Buffer
	for random := rand.New(rand.NewPCG(1, 2)); text.Len() < lines*33; {
		fmt.Fprintf(&text, "%016x%016x\n", random.Uint64(), random.Uint64())
	}
	for _, name := range []string{"in.gz", "in.zst"} {
		packed := pack(t, name, text.String())
		size := int64(len(packed))
		tp, _ := File(write(t, t.TempDir(), name, packed), Config{})
		wantLag(t, tp, nil, size, size, 1)
		r, all := positions(t, tp, lines)
		_, _, _ = r.Next(t.Context()) // the end
		if got := lagOf(t, tp, all[lines/4]).Behind; got < size*70/100 || got > size*80/100 {
			t.Errorf("%s: after a quarter of its lines, %d of %d bytes are left", name, got, size)
		}
		wantLag(t, tp, all[lines-1], 0, size, 0)
	}
}

func TestLagOfFollowedFile(t *testing.T) {
	const later = "touch -t 209901010000 "
	packed := int64(len(pack(t, ".gz", "three\n")))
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
		for _, cfg := range []Config{{}, {Block: true}} {
			t.Run(fmt.Sprint(name, ", blocks ", cfg.Block), func(t *testing.T) {
				dir := t.TempDir()
				write(t, dir, "three.gz", pack(t, ".gz", "three\n"))
				tp, _ := Follow(write(t, dir, "logs/log", "one\n"), cfg)
				_, all := positions(t, tp, 1)
				wantLag(t, tp, all[0], 0, 0, 0)
				inShell(t, dir+"/logs", "echo two >>log; "+c.script)
				wantLag(t, tp, all[0], c.behind, 0, c.files)
				if name != "copied" { // only the text before a position tells a copy
					wantLag(t, tp, nil, c.behind+4, 0, c.files)
				}
				if blocks, ok := tp.(stream.RereadTap); ok {
					ledger, _ := blocks.Ledger(t.Context(), "", nil, all[0])
					wantLag(t, blocks.Beyond(ledger), nil, c.behind, 0, c.files)
				}
			})
		}
	}
}

func TestLagOfMissingFile(t *testing.T) {
	dir := t.TempDir()
	tp, _ := Follow(dir+"/log", Config{})
	wantLag(t, tp, nil, 0, 0, 0)
	if err := os.Remove(dir); err != nil {
		t.Fatal(err)
	}
	if lag, err := tp.(stream.LagTap).Lag(t.Context(), "", nil); err == nil {
		t.Errorf("without its directory the lag is %+v", lag)
	}
}

func TestLagOfRedis(t *testing.T) {
	tier.In(t, tier.E2E)
	server := servertest.Redis(t)
	c := servertest.RedisClient(t, server.URL())
	tp, _ := Redis(RedisStream{URL: server.URL(), Stream: "s"}, Config{})
	if lag := lagOf(t, tp, nil); lag != (stream.Lag{Unit: stream.LagEntries}) {
		t.Errorf("without a stream the lag is %+v", lag)
	}
	for i := range 5 {
		do(t, c, fmt.Sprintf("XADD s %d-1 body x", i+1))
	}
	_, all := positions(t, tp, 5)
	for _, step := range []struct {
		command string
		at      stream.Position
		want    int64
	}{
		{"PING", nil, 5}, {"PING", all[1], 3}, {"PING", all[4], 0}, {"XADD s 6-1 body x", all[4], 1}, {"XDEL s 6-1", all[4], 0},
		{"XTRIM s MAXLEN 2", all[0], 2}, {"DEL s", all[4], 0}, {"XADD s 1-1 body x", all[4], 1},
	} {
		do(t, c, step.command)
		if got := lagOf(t, tp, step.at).Behind; got != step.want {
			t.Errorf("after %s, %d entries are left, want %d", step.command, got, step.want)
		}
	}
	server.Kill()
	if lag, err := tp.(stream.LagTap).Lag(t.Context(), "", nil); err == nil {
		t.Errorf("without a server the lag is %+v", lag)
	}
}
