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

// fileTree maps paths to contents. Content that starts with "->" denotes a symlink, "#!" an executable, and "/" a
// directory.
type fileTree map[string]string

func (files fileTree) write(t testing.TB) string {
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

// check compares dir with the tree. It ignores directories unless they are empty.
func (files fileTree) check(t testing.TB, dir string) {
	t.Helper()
	got := make(fileTree)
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

func (files fileTree) pack(t testing.TB) *Bundle {
	t.Helper()
	b, err := PackWithNames(files.write(t), []string{"."}, nil, nil)
	must(t, err)
	return b
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantRejection(t testing.TB, err error, text string) {
	t.Helper()
	if !errors.Is(err, ErrRejected) || !strings.Contains(err.Error(), text) || strings.Contains(err.Error(), "\n") {
		t.Errorf("got %v, want a refusal of one line with %q", err, text)
	}
}

// testCluster connects Stores through in-memory pipes.
type testCluster struct {
	t         testing.TB
	sentBytes atomic.Int64
	onWrite   func(sent int64) error // called before each write of a response

	mu     sync.Mutex
	stores map[topology.NodeID]*Store
}

func newTestCluster(t testing.TB) *testCluster {
	return &testCluster{t: t, stores: make(map[topology.NodeID]*Store), onWrite: func(int64) error { return nil }}
}

func (c *testCluster) add(id topology.NodeID, cfg Config) *Store {
	if cfg.Dir == "" {
		cfg.Dir = filepath.Join(c.t.TempDir(), "cache")
	}
	cfg.Peers, cfg.Open, cfg.Patience = c.peers, c.open, time.Nanosecond
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stores[id] = New(cfg)
	return c.stores[id]
}

func (c *testCluster) remove(id topology.NodeID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stores[id] = nil
}

func (c *testCluster) peers() []topology.NodeID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.stores))
}

func (c *testCluster) open(ctx context.Context, id topology.NodeID) (net.Conn, error) {
	c.mu.Lock()
	s := c.stores[id]
	c.mu.Unlock()
	if s == nil {
		return nil, errors.New("the node is dead")
	}
	client, server := net.Pipe()
	go func() { // exits when client is closed
		defer server.Close()
		s.Handle(ctx, meteredConn{server, c})
	}()
	return client, nil
}

type meteredConn struct {
	net.Conn
	c *testCluster
}

func (m meteredConn) Write(p []byte) (int, error) {
	if err := m.c.onWrite(m.c.sentBytes.Load()); err != nil {
		return 0, err
	}
	m.c.sentBytes.Add(int64(len(p)))
	return m.Conn.Write(p)
}

// fetchAndCheck fetches a bundle, compares the working copy with want, and releases it.
func fetchAndCheck(t testing.TB, s *Store, b *Bundle, want fileTree) {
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

func modelContent(letter string) string { return strings.Repeat(letter, modelBytes) }

// wantSent checks that the total traffic amounts to the given number of model files, plus little overhead.
func (c *testCluster) wantSent(models int64) {
	c.t.Helper()
	if sent := c.sentBytes.Load(); sent < models*modelBytes || sent > models*modelBytes+modelBytes/4 {
		c.t.Errorf("%d bytes were sent, want %d models of %d", sent, models, modelBytes)
	}
}
