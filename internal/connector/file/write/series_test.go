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

	"weir/internal/connector/fileseries"
	"weir/internal/tier"
	"weir/stream"
)

func (d *tornDisk) MkdirAll(string) error { return nil }

func (d *tornDisk) Exists(path string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.names[path] != nil
}

func (d *tornDisk) Find(string, series.Series) []string { return nil }

// outputs returns the sorted paths of the files that are not hidden.
func (d *tornDisk) outputs() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(d.names)), func(path string) bool { return strings.HasPrefix(path, "dir/.") })
}

// textOf returns the text of a file, which must be whole.
func textOf(t *testing.T, path string, data []byte) string {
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

// exactSeries runs one case of a series, whose closed files the user now and then takes away.
func exactSeries(t *testing.T, seed uint64, killAt int, powerCut bool) (ops int) {
	name := fmt.Sprintf("seed %d, killed at %d, power cut %v", seed, killAt, powerCut)
	cfg := []SeriesConfig{
		{Path: "dir/{date}/{n}", Size: 200, Every: 7 * time.Hour}, {Path: "dir/{date}"}, {Path: "dir/{n}", Size: 70}, {Path: "dir/{n}.gz", Size: 400},
	}[seed%4]
	u := newUpstream(rand.New(rand.NewPCG(seed, 1)))
	u.records, u.acked = u.records[:12], u.acked[:12]
	for i := range u.records {
		for k := range u.rnd.IntN(4) {
			u.records[i].Body = fmt.Appendf(u.records[i].Body, "\nmore of %d: %d", i, k)
		}
	}
	u.open = func(d *tornDisk, boot string) (stream.Sink, error) {
		cfg.Header, cfg.disk, cfg.boot = "head", d, boot
		s, err := OpenSeries(cfg)
		if err == nil {
			s.(*fileSeries).part.journal.min = 100
		}
		return s, err
	}
	var all []byte
	taken := make(map[string]bool)
	take := func(d *tornDisk, path string) {
		data := d.names[path].data
		lines, headed := strings.CutPrefix(textOf(t, path, data), "head\n")
		if !headed || lines == "" || taken[path] || cfg.Size > 0 && int64(len(data)) > cfg.Size {
			t.Fatalf("%s: %s, seen before: %v, has %q", name, path, taken[path], data)
		}
		all, taken[path] = append(all, lines...), true
		for _, names := range append(d.before, d.names) {
			delete(names, path)
		}
	}
	u.idle = func(d *tornDisk) {
		time.Sleep(time.Duration(u.rnd.IntN(8)) * time.Hour)
		synctest.Wait()
		if paths := d.outputs(); len(paths) > 1 && u.rnd.IntN(2) == 0 {
			take(d, paths[0])
		}
	}
	d, ops := u.lives(t, seed, killAt, powerCut)
	for _, path := range d.outputs() {
		take(d, path)
	}
	u.check(t, all, name)
	for path := range d.names {
		if !strings.Contains(path, ".seen") && !strings.HasSuffix(path, ".lock") {
			t.Fatalf("%s: %s is left", name, path)
		}
	}
	return ops
}

// A series is killed, or loses power, at each step of its work, now and then on a full disk. Its files have each line once.
func TestSeriesIsExact(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	tier.Slow(t)
	cases := 0
	for seed := range tier.Size[uint64](4, 100) {
		synctest.Test(t, func(t *testing.T) {
			for k := range exactSeries(t, seed, 0, false) {
				if seed%4 < 3 || k%tier.Size(10, 1) == 0 { // A new gzip writer is slow.
					exactSeries(t, seed, k+1, false)
					exactSeries(t, seed, k+1, true)
					cases += 2
				}
			}
		})
	}
	t.Logf("%d cases", cases)
}

// begunSeries returns a series on the system's disk, and a function that writes a record to it.
func begunSeries(t *testing.T, cfg SeriesConfig) (stream.Sink, func(body string)) {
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

// textsIn returns the name and the text of each file that matches a pattern in dir.
func textsIn(t *testing.T, dir, pattern string) (texts []string) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(dir, pattern))
	for _, path := range paths {
		data, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		texts = append(texts, path[len(dir)+1:]+" "+textOf(t, path, data))
	}
	return texts
}

func TestSeriesFillsItsFiles(t *testing.T) {
	for _, ext := range []string{".txt", ".gz", ".zst"} {
		dir, want := t.TempDir(), ""
		_, write := begunSeries(t, SeriesConfig{Path: dir + "/out/p{n}" + ext, Size: 4000})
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
			if got += textOf(t, path, data); len(data) > 4000 || len(data) < 3800 && i < len(paths)-1 {
				t.Errorf("%s has %d bytes", path, len(data))
			}
		}
		if got != want || len(paths) < 3 {
			t.Errorf("%d files %s have %d bytes of text, want %d", len(paths), ext, len(got), len(want))
		}
	}
}

func TestSeriesFollowsTheClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		s, write := begunSeries(t, SeriesConfig{Path: dir + "/{date}/p{n}", Every: time.Hour})
		time.Sleep(30 * time.Minute)
		write("a")
		write("b")
		time.Sleep(30 * time.Minute)
		if synctest.Wait(); s.(*fileSeries).part.f != nil {
			t.Error("the idle file is open at the full hour")
		}
		time.Sleep(50 * time.Hour)
		write("c")
		if got, want := textsIn(t, dir, "2*/*"), []string{"2000-01-01/p00000001 a\nb\n", "2000-01-03/p00000002 c\n"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// A series goes on behind its last number, whether the files or the journal are gone, and also if its whole directory is.
func TestSeriesOverwritesNothing(t *testing.T) {
	dir := t.TempDir()
	cfg := SeriesConfig{Path: dir + "/out/p{n}"}
	for _, gone := range []string{"none", "p00000001", ".p{n}.seen"} {
		_ = os.Remove(filepath.Join(dir, "out", gone))
		s, write := begunSeries(t, cfg)
		write(gone)
		if _, err := OpenSeries(cfg); !errors.As(err, new(*LockedError)) {
			t.Errorf("a second sink: %v", err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := textsIn(t, dir, "out/p*"), []string{"out/p00000002 p00000001\n", "out/p00000003 .p{n}.seen\n"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	_, write := begunSeries(t, cfg)
	write("a")
	if err := os.RemoveAll(dir + "/out"); err != nil {
		t.Fatal(err)
	}
	write("b")
	if got, want := textsIn(t, dir, "out/p*"), []string{"out/p00000005 b\n"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
