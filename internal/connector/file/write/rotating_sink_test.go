package write

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/zstd"

	"weir/internal/connector/file/diskio"
	"weir/internal/connector/fileseries"
	"weir/internal/tier"
	"weir/stream"
)

func (d *crashDisk) MkdirAll(string) error { return nil }

func (d *crashDisk) Exists(path string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.files[path] != nil
}

func (d *crashDisk) ListSeries(string, fileseries.Series) []string { return nil }

// visiblePaths returns the sorted paths of the files that are not hidden.
func (d *crashDisk) visiblePaths() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(d.files)), func(path string) bool { return strings.HasPrefix(path, "dir/.") })
}

// decodeOutput returns the decompressed text of a file, and fails the test unless the file is complete.
func decodeOutput(t *testing.T, path string, data []byte) string {
	t.Helper()
	var err error
	switch filepath.Ext(path) {
	case ".gz":
		var z *gzip.Reader
		if z, err = gzip.NewReader(bytes.NewReader(data)); err == nil {
			data, err = io.ReadAll(z)
		}
	case ".zst":
		z, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1))
		defer z.Close()
		data, err = z.DecodeAll(data, nil)
	}
	if err != nil || !bytes.HasSuffix(data, newline) {
		t.Fatalf("%s is not whole: %v: %q", path, err, data)
	}
	return string(data)
}

// runRotatingCrashCase runs one scenario for a rotating sink, in which a consumer sometimes removes closed files.
func runRotatingCrashCase(t *testing.T, seed uint64, killAt int, powerCut bool) (ops int) {
	name := fmt.Sprintf("seed %d, killed at %d, power cut %v", seed, killAt, powerCut)
	cfg := []SeriesConfig{
		{Path: "dir/{date}/{n}", Size: 200, Every: 7 * time.Hour}, {Path: "dir/{date}"}, {Path: "dir/{n}", Size: 70}, {Path: "dir/{n}.gz", Size: 400},
	}[seed%4]
	u := newFakeUpstream(rand.New(rand.NewPCG(seed, 1)))
	u.records, u.acked = u.records[:12], u.acked[:12]
	for i := range u.records {
		for k := range u.rnd.IntN(4) {
			u.records[i].Body = fmt.Appendf(u.records[i].Body, "\nmore of %d: %d", i, k)
		}
	}
	u.open = func(d *crashDisk, boot string) (stream.Sink, error) {
		cfg.Header, cfg.disk, cfg.bootID = "head", d, boot
		s, err := OpenSeries(cfg)
		if err == nil {
			s.(*rotatingSink).current.journal.minCompactBytes = 100
		}
		return s, err
	}
	var all []byte
	consumed := make(map[string]bool)
	consume := func(d *crashDisk, path string) {
		data := d.files[path].data
		lines, hasHeader := strings.CutPrefix(decodeOutput(t, path, data), "head\n")
		if !hasHeader || lines == "" || consumed[path] || cfg.Size > 0 && int64(len(data)) > cfg.Size {
			t.Fatalf("%s: %s, seen before: %v, has %q", name, path, consumed[path], data)
		}
		all, consumed[path] = append(all, lines...), true
		for _, names := range append(d.unsyncedDirStates, d.files) {
			delete(names, path)
		}
	}
	u.betweenBatches = func(d *crashDisk) {
		time.Sleep(time.Duration(u.rnd.IntN(8)) * time.Hour)
		synctest.Wait()
		if paths := d.visiblePaths(); len(paths) > 1 && u.rnd.IntN(2) == 0 {
			consume(d, paths[0])
		}
	}
	d, ops := u.runWithRestarts(t, seed, killAt, powerCut)
	for _, path := range d.visiblePaths() {
		consume(d, path)
	}
	u.checkExactlyOnce(t, all, name)
	for path := range d.files {
		if !strings.Contains(path, ".seen") && !strings.HasSuffix(path, ".lock") {
			t.Fatalf("%s: %s is left", name, path)
		}
	}
	return ops
}

// The sink is killed, or loses power, at each disk operation in turn, sometimes on a full disk. Its files must have
// each line exactly once.
func TestRotatingSinkIsExactlyOnceAcrossCrashes(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	tier.Slow(t)
	cases := 0
	for seed := range tier.Size[uint64](4, 100) {
		synctest.Test(t, func(t *testing.T) {
			for k := range runRotatingCrashCase(t, seed, 0, false) {
				if seed%4 < 3 || k%tier.Size(10, 1) == 0 { // Creating a gzip writer is slow.
					runRotatingCrashCase(t, seed, k+1, false)
					runRotatingCrashCase(t, seed, k+1, true)
					cases += 2
				}
			}
		})
	}
	t.Logf("%d cases", cases)
}

// openTestSeries returns a rotating sink on the real file system, and a function that writes one record to it.
func openTestSeries(t *testing.T, cfg SeriesConfig) (stream.Sink, func(body string)) {
	t.Helper()
	s, err := OpenSeries(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s, func(body string) {
		t.Helper()
		if err := s.Write(t.Context(), []stream.Record{{Out: stream.Out{Body: []byte(body)}}}, stream.Seen{}); err != nil {
			t.Fatal(err)
		}
	}
}

// readNamedFiles returns "NAME TEXT" for each file in dir that matches a pattern.
func readNamedFiles(t *testing.T, dir, pattern string) (texts []string) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(dir, pattern))
	for _, path := range paths {
		data, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		texts = append(texts, path[len(dir)+1:]+" "+decodeOutput(t, path, data))
	}
	return texts
}

func TestSeriesFillsItsFiles(t *testing.T) {
	for _, ext := range []string{".txt", ".gz", ".zst"} {
		dir, want := t.TempDir(), ""
		_, write := openTestSeries(t, SeriesConfig{Path: dir + "/out/p{n}" + ext, Size: 4000})
		for block := range 3 {
			var lines []string
			for i := range 700 {
				lines = append(lines, fmt.Sprint(block, " ", i*i*7919))
			}
			write(strings.Join(lines, "\n"))
			want += strings.Join(lines, "\n") + "\n"
		}
		paths, _ := filepath.Glob(dir + "/out/p*")
		got := ""
		for i, path := range paths {
			data, _ := os.ReadFile(path)
			if got += decodeOutput(t, path, data); len(data) > 4000 || len(data) < 3800 && i < len(paths)-1 {
				t.Errorf("%s has %d bytes", path, len(data))
			}
		}
		if got != want || len(paths) < 3 {
			t.Errorf("%d files %s have %d bytes of text, want %d", len(paths), ext, len(got), len(want))
		}
	}
}

func TestSeriesRotatesAtPeriodEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		s, write := openTestSeries(t, SeriesConfig{Path: dir + "/{date}/p{n}", Every: time.Hour})
		time.Sleep(30 * time.Minute)
		write("a")
		write("b")
		time.Sleep(30 * time.Minute)
		if synctest.Wait(); s.(*rotatingSink).current.f != nil {
			t.Error("the idle file is open at the full hour")
		}
		time.Sleep(50 * time.Hour)
		write("c")
		if got, want := readNamedFiles(t, dir, "2*/*"), []string{"2000-01-01/p00000001 a\nb\n", "2000-01-03/p00000002 c\n"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// A series continues after its last number even if its files, its journal or its entire directory have been removed.
func TestSeriesOverwritesNothing(t *testing.T) {
	dir := t.TempDir()
	cfg := SeriesConfig{Path: dir + "/out/p{n}"}
	for _, removed := range []string{"none", "p00000001", ".p{n}.seen"} {
		_ = os.Remove(filepath.Join(dir, "out", removed))
		s, write := openTestSeries(t, cfg)
		write(removed)
		if _, err := OpenSeries(cfg); !errors.As(err, new(*diskio.LockedError)) {
			t.Errorf("a second sink: %v", err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := readNamedFiles(t, dir, "out/p*"), []string{"out/p00000002 p00000001\n", "out/p00000003 .p{n}.seen\n"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	_, write := openTestSeries(t, cfg)
	write("a")
	if err := os.RemoveAll(dir + "/out"); err != nil {
		t.Fatal(err)
	}
	write("b")
	if got, want := readNamedFiles(t, dir, "out/p*"), []string{"out/p00000005 b\n"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
