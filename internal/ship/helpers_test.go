package ship

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"weir/topology"
)

// tree describes files by name. A text that begins with "->" is a link, one with "#!" a program, and "/" is a directory.
type tree map[string]string

func (files tree) write(t testing.TB) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		name = filepath.Join(dir, name)
		must(t, os.MkdirAll(filepath.Dir(name), 0o755))
		switch target, link := strings.CutPrefix(text, "->"); {
		case link:
			must(t, os.Symlink(strings.ReplaceAll(target, "$DIR", dir), name))
		case text == "/":
			must(t, os.MkdirAll(name, 0o755))
		case strings.HasPrefix(text, "#!"):
			must(t, os.WriteFile(name, []byte(text), 0o755))
		default:
			must(t, os.WriteFile(name, []byte(text), 0o644))
		}
	}
	return dir
}

// check compares all but the directories that hold something.
func (files tree) check(t testing.TB, dir string) {
	t.Helper()
	got := make(tree)
	must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		must(t, err)
		name, _ := filepath.Rel(dir, path)
		info, _ := d.Info()
		if target, err := os.Readlink(path); err == nil {
			got[name] = "->" + target
		} else if text, err := os.ReadFile(path); err == nil {
			got[name] = string(text)
			if program := info.Mode()&0o100 != 0; program != strings.HasPrefix(got[name], "#!") {
				t.Errorf("%s has mode %v", name, info.Mode())
			}
		} else if list, _ := os.ReadDir(path); len(list) == 0 && name != "." {
			got[name] = "/"
		}
		return nil
	}))
	if !maps.Equal(got, files) {
		t.Errorf("the directory has\n%.40q, want\n%.40q", got, files)
	}
}

func (files tree) pack(t testing.TB) *Bundle {
	t.Helper()
	b, err := Pack(files.write(t), []string{"."})
	must(t, err)
	return b
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantRefusal(t testing.TB, err error, text string) {
	t.Helper()
	if !errors.Is(err, ErrRejected) || !strings.Contains(err.Error(), text) || strings.Contains(err.Error(), "\n") {
		t.Errorf("got %v, want a refusal of one line with %q", err, text)
	}
}

// cluster joins Stores by pipes.
type cluster struct {
	t       testing.TB
	sent    atomic.Int64
	onWrite func(sent int64) error // is called before each write of an answer

	mu     sync.Mutex
	stores map[topology.NodeID]*Store
}

func newCluster(t testing.TB) *cluster {
	return &cluster{t: t, stores: make(map[topology.NodeID]*Store), onWrite: func(int64) error { return nil }}
}

func (c *cluster) add(id topology.NodeID, cfg Config) *Store {
	if cfg.Dir == "" {
		cfg.Dir = filepath.Join(c.t.TempDir(), "cache")
	}
	cfg.Peers, cfg.Open, cfg.Patience = c.peers, c.open, time.Nanosecond
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stores[id] = New(cfg)
	return c.stores[id]
}

func (c *cluster) remove(id topology.NodeID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stores[id] = nil
}

func (c *cluster) peers() []topology.NodeID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.stores))
}

func (c *cluster) open(ctx context.Context, id topology.NodeID) (net.Conn, error) {
	c.mu.Lock()
	s := c.stores[id]
	c.mu.Unlock()
	if s == nil {
		return nil, errors.New("the node is dead")
	}
	here, there := net.Pipe()
	go func() { // ended by the Close of here
		defer there.Close()
		s.Handle(ctx, metered{there, c})
	}()
	return here, nil
}

type metered struct {
	net.Conn
	c *cluster
}

func (m metered) Write(p []byte) (int, error) {
	if err := m.c.onWrite(m.c.sent.Load()); err != nil {
		return 0, err
	}
	m.c.sent.Add(int64(len(p)))
	return m.Conn.Write(p)
}

// fetch checks what arrives, and releases it.
func fetch(t testing.TB, s *Store, b *Bundle, want tree) {
	t.Helper()
	dir, release, err := s.Fetch(t.Context(), b.Hash)
	if err != nil {
		t.Error(err)
		return
	}
	want.check(t, dir)
	release()
	if _, err := os.Lstat(dir); err == nil {
		t.Errorf("%s outlives its release", dir)
	}
}

const modelBytes = 1 << 20

func model(letter string) string { return strings.Repeat(letter, modelBytes) }

// wantSent checks that so many models were sent, and little else.
func (c *cluster) wantSent(models int64) {
	c.t.Helper()
	if sent := c.sent.Load(); sent < models*modelBytes || sent > models*modelBytes+modelBytes/4 {
		c.t.Errorf("%d bytes were sent, want %d models of %d", sent, models, modelBytes)
	}
}
