package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/topology"
)

// dataDirConfig returns the config of a node with a data directory and one role.
func dataDirConfig(dir string, secret byte) Config {
	return Config{
		DataDir: dir, Secret: bytes.Repeat([]byte{secret}, secretBytes), Roles: []Role{{Name: "p/work"}}, Log: slog.New(slog.DiscardHandler),
	}
}

func TestDataDirPreservesIdentity(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a", "b")
	if id, err := KeptID(dir); id != "" || err != nil {
		t.Errorf("before the first start: %q, %v", id, err)
	}
	var first nodeIdentity
	for boot := uint64(1); boot <= 3; boot++ {
		d, err := openDataDir(dataDirConfig(dir, 1))
		if err != nil {
			t.Fatal(err)
		}
		if boot == 1 {
			first = d.nodeIdentity
		}
		if d.Boot != boot || d.ID != first.ID || !bytes.Equal(d.Seed, first.Seed) || !strings.HasPrefix(string(d.ID), "work-") {
			t.Errorf("start %d: %+v, the first %+v", boot, d.nodeIdentity, first)
		}
		if err := d.close(); err != nil {
			t.Fatal(err)
		}
	}
	if id, err := KeptID(dir); id != first.ID || err != nil {
		t.Errorf("kept: %q, %v", id, err)
	}
	if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("mode %v, %v", info.Mode(), err)
	}
	for _, name := range []string{"node.json", "log", "lock"} {
		if info, err := os.Stat(filepath.Join(dir, name)); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: mode %v, %v", name, info.Mode(), err)
		}
	}
	// Without a data directory, the node gets a new identity at each start.
	a, err := openDataDir(dataDirConfig("", 1))
	if err != nil {
		t.Fatal(err)
	}
	b, err := openDataDir(dataDirConfig("", 1))
	if err != nil || a.ID == b.ID || a.Boot != 1 || b.Boot != 1 || a.raftStore != nil {
		t.Errorf("without a dir: %+v, %+v, %v", a, b, err)
	}
}

// A process that dies while it increments its boot number leaves the previous number intact.
func TestDataDirSurvivesPartialWrite(t *testing.T) {
	dir := t.TempDir()
	openAndClose(t, dir)
	if err := os.WriteFile(filepath.Join(dir, "node.json.new"), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	d, err := openDataDir(dataDirConfig(dir, 1))
	if err != nil || d.Boot != 2 {
		t.Fatalf("%+v, %v", d, err)
	}
	if err := d.close(); err != nil {
		t.Error(err)
	}
}

func openAndClose(t *testing.T, dir string) topology.NodeID {
	t.Helper()
	d, err := openDataDir(dataDirConfig(dir, 1))
	if err != nil {
		t.Fatal(err)
	}
	if err := d.close(); err != nil {
		t.Fatal(err)
	}
	return d.ID
}

func TestUnusableDataDirIsRejected(t *testing.T) {
	edit := func(t *testing.T, path string, f func([]byte) []byte) {
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, f(b), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range []struct {
		name    string
		corrupt func(t *testing.T, dir string, cfg *Config)
		code    int
		want    string
	}{
		{"another cluster", func(t *testing.T, _ string, cfg *Config) { cfg.Secret = bytes.Repeat([]byte{2}, secretBytes) }, 78,
			"data directory DIR: it belongs to cluster c6bb91ad55bf2d74, but the secret is for cluster da4015283fa838c8: start with the other secret, or choose another directory"},
		{"another node", func(t *testing.T, _ string, cfg *Config) { cfg.ID = "b" }, 78,
			"data directory DIR: it belongs to node ID, not to b: leave out the name, or choose another directory"},
		{"a newer program", func(t *testing.T, dir string, _ *Config) {
			edit(t, dir+"/node.json", func(b []byte) []byte { return bytes.Replace(b, []byte(`"version":1`), []byte(`"version":9`), 1) })
		}, 78, "data directory DIR: it was written by a newer weir: its format is 9, this one reads 1"},
		{"a bit of the identity", func(t *testing.T, dir string, _ *Config) {
			edit(t, dir+"/node.json", func(b []byte) []byte { return bytes.Replace(b, []byte(`"boot":1`), []byte(`"boot":3`), 1) })
		}, 74, "data directory DIR: node.json is damaged: remove everything in DIR except dead.db (the dead letters) to start as a new node"},
		{"half an identity", func(t *testing.T, dir string, _ *Config) {
			edit(t, dir+"/node.json", func(b []byte) []byte { return b[:len(b)/2] })
		}, 74, "data directory DIR: node.json is damaged: remove everything in DIR except dead.db (the dead letters) to start as a new node"},
		{"an empty identity", func(t *testing.T, dir string, _ *Config) {
			edit(t, dir+"/node.json", func(b []byte) []byte { return nil })
		}, 74, "data directory DIR: node.json is damaged: remove everything in DIR except dead.db (the dead letters) to start as a new node"},
		{"no identity", func(t *testing.T, dir string, _ *Config) {
			if err := os.Remove(dir + "/node.json"); err != nil {
				t.Fatal(err)
			}
		}, 74, "data directory DIR: node.json, which identifies the node, is missing: put it back, or remove everything in DIR except dead.db (the dead letters) to start as a new node"},
		{"no log", func(t *testing.T, dir string, _ *Config) {
			if err := os.Remove(dir + "/log"); err != nil {
				t.Fatal(err)
			}
		}, 74, "data directory DIR: log, the node's Raft log, is missing: put it back, or remove everything in DIR except dead.db (the dead letters) to start as a new node"},
		{"a torn log", func(t *testing.T, dir string, _ *Config) {
			edit(t, dir+"/log", func(b []byte) []byte { return b[:5000] })
		}, 74, "data directory DIR: log store DIR/log: the file is damaged: it has 5000 of 20480 bytes: remove everything in DIR except dead.db (the dead letters) to start as a new node"},
		{"a log that is none", func(t *testing.T, dir string, _ *Config) {
			edit(t, dir+"/log", func(b []byte) []byte { return bytes.Repeat([]byte("x"), 1<<16) })
		}, 74, "data directory DIR: log store DIR/log: the file is damaged: one of its first pages does not match its checksum: remove everything in DIR except dead.db (the dead letters) to start as a new node"},
		{"torn letters", func(t *testing.T, dir string, _ *Config) {
			edit(t, dir+"/dead.db", func(b []byte) []byte { return b[:5000] })
		}, 74, "data directory DIR: dead.db, which holds dead letters: the file is damaged: "},
		{"letters that are none", func(t *testing.T, dir string, _ *Config) {
			edit(t, dir+"/dead.db", func(b []byte) []byte { return bytes.Repeat([]byte("x"), 1<<16) })
		}, 74, "data directory DIR: dead.db, which holds dead letters: the file is damaged: "},
		{"a file", func(t *testing.T, dir string, cfg *Config) { cfg.DataDir = dir + "/log" }, 78,
			"data directory DIR: there is a file of that name: choose another directory"},
		{"below a file", func(t *testing.T, dir string, cfg *Config) { cfg.DataDir = dir + "/log/x" }, 78,
			"data directory DIR: there is a file of that name: choose another directory"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			id := openAndClose(t, dir)
			cfg := dataDirConfig(dir, 1)
			tt.corrupt(t, dir, &cfg)
			checkDirRejected(t, cfg, tt.code, strings.ReplaceAll(tt.want, "ID", string(id)))
		})
	}
}

// checkDirRejected checks that a data directory is rejected with the exit code and the one-line message want. DIR in
// want stands for the directory's path. If want ends in ": ", the message of a library may follow.
func checkDirRejected(t *testing.T, cfg Config, code int, want string) {
	t.Helper()
	cfg.Listen = "127.0.0.1:0"
	cfg.Roles = nil
	_, err := New(cfg)
	want = strings.ReplaceAll(want, "DIR", cfg.DataDir)
	var coded interface{ ExitCode() int }
	rest, begins := strings.CutPrefix(fmt.Sprint(err), want)
	matches := begins && (rest == "" || strings.HasSuffix(want, ": ")) && !strings.Contains(rest, "\n")
	if !errors.As(err, &coded) || coded.ExitCode() != code || !matches {
		t.Errorf("%v\nwant %d, %s", err, code, want)
	}
}

// The error for a directory in use names the PID of the lock holder. The lock belongs to an open file, so it also
// excludes this same process.
func TestDataDirInUse(t *testing.T) {
	cfg := dataDirConfig(t.TempDir(), 1)
	holder, err := openDataDir(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer holder.close()
	const want = "data directory DIR: it is in use by process %d: stop that node, or choose another directory"
	checkDirRejected(t, cfg, 75, fmt.Sprintf(want, os.Getpid()))
	other := os.Getpid() + 1
	if err := os.WriteFile(filepath.Join(cfg.DataDir, "lock"), fmt.Appendln(nil, other), 0o600); err != nil {
		t.Fatal(err)
	}
	checkDirRejected(t, cfg, 75, fmt.Sprintf(want, other))
}

// A node keeps running when its directory is removed, and logs the consequence.
func TestDataDirRemovalIsLogged(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "d")
	d, err := openDataDir(dataDirConfig(dir, 1))
	if err != nil {
		t.Fatal(err)
	}
	defer d.close()
	synctest.Test(t, func(t *testing.T) {
		var said logBuffer
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		over := make(chan struct{})
		go func() { // returns after logging, or on cancel
			defer close(over)
			d.watchForRemoval(ctx, slog.New(slog.NewTextHandler(&said, nil)))
		}()
		time.Sleep(5 * dataDirCheckInterval)
		if found := said.linesContaining(""); len(found) > 0 {
			t.Errorf("the directory is there: %s", found)
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		<-over
		if found := said.linesContaining(""); len(found) != 1 || !strings.Contains(found[0], "the data directory was removed") {
			t.Errorf("it says %q", found)
		}
	})
}
