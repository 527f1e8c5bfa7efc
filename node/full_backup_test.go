package node

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/backupfile"
	"weir/internal/specfile"
	"weir/internal/tier"
	"weir/node/api"
	"weir/topology"
)

// localListener stands in for a node's Unix socket, which would stop virtual time.
type localListener struct {
	pipeListener
	closeOnce *sync.Once
}

func (localListener) Addr() net.Addr { return &net.UnixAddr{Net: "unix"} }

func (l localListener) Accept() (net.Conn, error) {
	conn, err := l.pipeListener.Accept()
	return localConn{conn}, err
}

func (l localListener) Close() error {
	l.closeOnce.Do(func() { close(l.pipeListener) })
	return nil
}

type localConn struct{ net.Conn }

func (localConn) LocalAddr() net.Addr { return localListener{}.Addr() }

// post sends a request to the voter's API, and returns the body of the response.
func (c *shardCluster) post(path string, body []byte) []byte {
	c.t.Helper()
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	l, routes := localListener{make(pipeListener), new(sync.Once)}, c.nodes[0].buildAPIRoutes(ctx)
	c.group.Go(func() { _ = api.Serve(ctx, l, routes) }) // A failure shows in the response.
	client := http.Client{Transport: &http.Transport{DialContext: l.dial, DisableKeepAlives: true}, Timeout: 5 * time.Minute}
	response, err := client.Post("http://weir"+path, "application/octet-stream", bytes.NewReader(body))
	c.must(err)
	defer response.Body.Close()
	body, err = io.ReadAll(response.Body)
	c.must(err)
	return body
}

func (c *shardCluster) takeFullBackup() []byte {
	c.t.Helper()
	backup := c.post("/v1/cluster/backup/full?timeout=2m", nil)
	if _, err := backupfile.Verify(bytes.NewReader(backup)); err != nil {
		c.t.Fatalf("the backup %v: %.300q", err, backup)
	}
	return backup
}

// Node a dies after its first snapshot, while the tap is held. The backup must come from the other copies, and be exact.
func TestFullBackupSurvivesKillInSnapshot(t *testing.T) {
	tier.Slow(t)
	var backup []byte
	withShardCluster(t, func(c *shardCluster) {
		c.injectDisk("a")
		wasKilled := false
		c.hooks["a"].Reached = func(point string) {
			if point == "a backup has the snapshot of a shard" && !wasKilled {
				wasKilled = true
				stop := c.stops["a"]
				c.group.Go(func() { stop(ErrKilled) })
				synctest.Wait() // The node stops as far as it can without this goroutine.
			}
		}
		c.start("a", "b")
		c.waitSettled("a", "b")
		if backup = c.takeFullBackup(); !wasKilled {
			t.Error("the node was not killed")
		}
		c.waitSettled("b")
		c.finishAndCheck()
	})
	restoreAndCheck(t, backup, func(*shardCluster, *failingDisk) {})
}

func TestRestoreReportsFullDisk(t *testing.T) {
	tier.Slow(t)
	var backup []byte
	withShardCluster(t, func(c *shardCluster) {
		c.start("a")
		c.waitSettled("a")
		backup = c.takeFullBackup()
		c.finishAndCheck()
	})
	restoreAndCheck(t, backup, func(c *shardCluster, disk *failingDisk) {
		disk.set(syscall.ENOSPC)
		if got := c.restore(backup); !strings.Contains(got, "is full") {
			c.t.Errorf("got %q, want a full disk", got)
		}
		disk.set(0)
		c.waitFor("free space", func(api.Status) bool { return !c.nodes[0].shards.Waits() })
	})
}

func (c *shardCluster) restore(backup []byte) string {
	return string(c.post("/v1/cluster/restore/full", backup))
}

// restoreAndCheck continues shardedPipeline on new nodes. It calls beforeRestore while their cluster is empty.
func restoreAndCheck(t *testing.T, backup []byte, beforeRestore func(*shardCluster, *failingDisk)) {
	dir := t.TempDir()
	withCluster(t, "in -> out", func(t *testing.T, base *testCluster) {
		file, err := specfile.Parse("weir.yaml", []byte(shardedPipeline), nil)
		c := &shardCluster{testCluster: base, file: file, dir: dir, out: newCountingSink(), stops: make(map[topology.NodeID]func(error))}
		c.must(err)
		c.def = file.Pipeline
		disk := c.injectDisk("voter")
		c.addNode(Role{}, func(cfg *Config) {
			cfg.Roles, cfg.Pipelines, cfg.Voters = nil, nil, 1
			cfg.DataDir, cfg.Hooks = filepath.Join(dir, "voter"), c.hooks["voter"]
		})
		c.waitFor("a leader", func(st api.Status) bool { return st.Quorum })
		beforeRestore(c, disk)
		if got := c.restore(backup); !strings.Contains(got, `"pipelines":1`) {
			t.Fatalf("the restore responds %q, want one pipeline", got)
		}
		checkpoint := c.pipeline().Claims[len(c.pipeline().Claims)-1]
		if checkpoint.Role != "in" || checkpoint.Next == 0 {
			t.Fatalf("got the claim %+v, want the tap's checkpoint", checkpoint)
		}
		c.addNode(Role{Name: "in", Tap: &c.in}, func(cfg *Config) {
			cfg.Roles, cfg.Voters = append(cfg.Roles, Role{Name: "out", Sink: c.out}), 1
		})
		c.start("c")
		c.waitFor("more input", func(api.Status) bool { return c.in.read.Load() > int64(checkpoint.Next)+10 })
		c.finishAndCheck()
	})
}
