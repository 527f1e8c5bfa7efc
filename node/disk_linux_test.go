package node

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/internal/dead"
	"weir/internal/tier"
	"weir/node/internal/letters"
	"weir/stream"
)

// mountTestFS mounts a separate file system for the test. It requires root.
func mountTestFS(t *testing.T, flags uintptr, options string) string {
	t.Helper()
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", flags, options); err != nil {
		t.Logf("mount: %v", err)
		t.Skip("only root may mount a tmpfs")
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return dir
}

func TestDataDirOnABadDisk(t *testing.T) {
	tier.In(t, tier.E2E)
	checkDirRejected(t, dataDirConfig(mountTestFS(t, syscall.MS_RDONLY, "")+"/d", 1), 74, "data directory DIR: create it: read-only file system: a node must be able to write there")
	checkDirRejected(t, dataDirConfig(mountTestFS(t, 0, "size=16k"), 1), 74, "log store DIR/log: no space left on device (0 bytes are free)")
}

// While the disk is full, storing a dead letter blocks, and earlier ones remain readable. The dead letter is stored as
// soon as space is freed.
func TestDeadLettersOnFullDisk(t *testing.T) {
	tier.In(t, tier.E2E)
	dir := mountTestFS(t, 0, "size=2m")
	cfg := dataDirConfig(filepath.Join(dir, "data"), 1)
	cfg.Listen, cfg.DeadLetters = "127.0.0.1:0", true
	d, err := openDataDir(cfg)
	if err != nil {
		t.Fatal(err)
	}
	n := &Node{cfg: cfg, dir: d, log: cfg.Log}
	n.deadLetters = letters.New(letters.Config{Store: d.deadLetters, Log: cfg.Log})
	letter := func(seq uint64, size int) stream.Letter {
		return stream.Letter{Pipeline: "p", Role: "work", Reason: "no", Record: stream.Record{
			ID: stream.ID{Seq: seq}, Attempt: 3, Out: stream.Out{Body: bytes.Repeat([]byte{'x'}, size)},
		}}
	}
	if err := n.deadLetters.Write(t.Context(), letter(0, 10)); err != nil {
		t.Fatal(err)
	}
	fill := filepath.Join(dir, "fill")
	for size := 1 << 20; size > 0; size /= 2 { // fill the disk to the last byte
		f, err := os.OpenFile(fill, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = f.Write(make([]byte, size)) // fails when the disk is full
		f.Close()
	}
	kept := make(chan error)
	go func() { kept <- n.deadLetters.Write(t.Context(), letter(1, 600<<10)) }() // returns once space is freed
	why := ""
	for limit := time.Now().Add(time.Minute); why == "" && time.Now().Before(limit); time.Sleep(time.Millisecond) {
		why = n.deadLetters.WaitsOf("p", "work")
	}
	if !strings.Contains(why, "dead letters wait: ") || !strings.Contains(why, "no space left on device") {
		t.Errorf("it waits for %q", why)
	}
	if ls, _, err := d.deadLetters.List(dead.Filter{}); len(ls) != 1 || err != nil {
		t.Errorf("meanwhile %d letters, %v", len(ls), err)
	}
	if err := os.Remove(fill); err != nil {
		t.Fatal(err)
	}
	if err := <-kept; err != nil {
		t.Fatal(err)
	}
	if why := n.deadLetters.WaitsOf("p", "work"); why != "" {
		t.Errorf("it was kept and waits for %q", why)
	}
	if err := d.close(); err != nil {
		t.Fatal(err)
	}
	if d, err = openDataDir(cfg); err != nil {
		t.Fatal(err)
	}
	defer d.close()
	for id, size := range deadLetterSizes(t, d.deadLetters) {
		if _, c, err := d.deadLetters.Get(id); len(c.Body) != size || err != nil {
			t.Errorf("letter %s has %d bytes, want %d: %v", id, len(c.Body), size, err)
		}
	}
	if n := len(deadLetterSizes(t, d.deadLetters)); n != 2 {
		t.Errorf("%d letters after a restart, want 2", n)
	}
}

func deadLetterSizes(t *testing.T, s *dead.Store) map[string]int {
	t.Helper()
	all := make(map[string]int)
	if err := s.Each(dead.Filter{}, func(l dead.Letter) { all[l.ID] = l.Bytes }); err != nil {
		t.Fatal(err)
	}
	return all
}
