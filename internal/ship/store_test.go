package ship

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/topology"
)

func TestAFileIsSentOnceToAMachine(t *testing.T) {
	c, shared := newTestCluster(t), Config{Dir: t.TempDir()}
	caller := c.add("caller", Config{})
	for run, script := range []string{"#!1", "#!1", "#!2"} {
		files := fileTree{"model": modelContent("m"), "copy": modelContent("m"), "run": script}
		for i := range maxFilesPerRequest + 2 {
			files[fmt.Sprint("lib/", i)] = fmt.Sprint(i)
		}
		b := files.pack(t)
		withdraw := caller.Offer(b)
		var group sync.WaitGroup
		for i := range 2 {
			s := c.add(topology.NodeID(fmt.Sprint(run, "-", i)), shared)
			group.Go(func() { fetchAndCheck(t, s, b, files) })
		}
		group.Wait()
		withdraw()
		c.wantSent(1)
	}
	if _, err := os.Stat(caller.cfg.Dir); err == nil {
		t.Error("a node that only offers has made a cache")
	}
}

func TestDownloadResumesFromAnotherPeer(t *testing.T) {
	c, files := newTestCluster(t), fileTree{"model": modelContent("m")}
	b := files.pack(t)
	c.add("caller", Config{}).Offer(b)
	second := c.add("second", Config{})
	fetchAndCheck(t, second, b, files)
	c.remove("second")
	c.sentBytes.Store(0)
	dying := c.add("third", Config{})
	var once sync.Once
	c.onWrite = func(sent int64) (err error) {
		if sent > modelBytes/2 {
			once.Do(func() {
				c.remove("caller")
				c.add("second", second.cfg)
				err = io.ErrClosedPipe
			})
		}
		return err
	}
	fetchAndCheck(t, dying, b, files)
	c.wantSent(1)
}

func TestNoSource(t *testing.T) {
	s := newTestCluster(t).add("a", Config{})
	if _, err := s.Pin(t.Context(), hashBytes(nil)); err == nil || errors.Is(err, ErrRejected) || !strings.Contains(err.Error(), "no node") {
		t.Errorf("got %v", err)
	}
	s.cfg.Patience = time.Hour
	ctx, cancel := context.WithCancel(t.Context())
	s.cfg.Peers = func() []topology.NodeID { cancel(); return nil }
	if _, err := s.Pin(ctx, hashBytes(nil)); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func TestChangedFileIsRejected(t *testing.T) {
	write := func(offset int64) func(string) error {
		return func(name string) error {
			f, err := os.OpenFile(name, os.O_WRONLY, 0)
			if err == nil {
				_, err = f.WriteAt([]byte("x"), offset)
			}
			return errors.Join(err, f.Close(), os.Chtimes(name, time.Time{}, time.Unix(1, 0)))
		}
	}
	for name, change := range map[string]func(string) error{
		"start": write(0), "end": write(modelBytes - 1), "append": write(modelBytes), "remove": os.Remove,
		"truncate": func(name string) error { return os.Truncate(name, 1) },
		"pipe":     func(name string) error { return errors.Join(os.Remove(name), syscall.Mkfifo(name, 0o600)) },
	} {
		for _, after := range []int64{0, modelBytes / 2} {
			t.Run(fmt.Sprint(name, after), func(t *testing.T) {
				c, b := newTestCluster(t), fileTree{"model": modelContent("m")}.pack(t)
				c.add("caller", Config{}).Offer(b)
				once := sync.OnceValue(func() error { return change(filepath.Join(b.dir, "model")) })
				c.onWrite = func(sent int64) error {
					if sent < after {
						return nil
					}
					return once()
				}
				s := c.add("a", Config{})
				_, _, err := s.Fetch(t.Context(), b.Hash)
				wantRejection(t, err, `"model": it changed`)
				wantRejection(t, b.Err(), `"model": it changed`)
			})
		}
	}
}

func TestEditIsAllowedIfPeerHasOriginal(t *testing.T) {
	c, files := newTestCluster(t), fileTree{"run": "#!1"}
	b := files.pack(t)
	c.add("caller", Config{}).Offer(b)
	must(t, os.Chtimes(filepath.Join(b.dir, "run"), time.Time{}, time.Unix(1, 0)))
	fetchAndCheck(t, c.add("a", Config{}), b, files)
	must(t, os.WriteFile(filepath.Join(b.dir, "run"), []byte("#!22"), 0o755))
	for _, id := range []topology.NodeID{"b", "c", "d"} {
		fetchAndCheck(t, c.add(id, Config{}), b, files)
	}
	must(t, b.Err())
}

func TestCorruptCacheIsRepaired(t *testing.T) {
	c, files := newTestCluster(t), fileTree{"a": "1", "b": "2", "c": "3"}
	b := files.pack(t)
	caller, s := c.add("caller", Config{}), c.add("a", Config{})
	withdraw := caller.Offer(b)
	fetchAndCheck(t, s, b, files)
	damage := func(text string) {
		must(t, os.WriteFile(cacheDir(s.cfg.Dir).filePath(hashBytes([]byte(text))), []byte("x"), 0o600))
	}
	damage("1")
	damage("2")
	damage(string(b.manifest.encoded))
	fetchAndCheck(t, s, b, files)

	withdraw()
	damage("3")
	if _, err := c.add("b", Config{}).Pin(t.Context(), b.Hash); err == nil {
		t.Error("a damaged file was accepted from a peer")
	}
	if has := s.CachedHashes(b.FileHashes()); len(has) != 2 {
		t.Errorf("the source still has %d files, want the 2 sound ones", len(has))
	}
}

func TestProgramsCannotModifyCache(t *testing.T) {
	tier.NotRoot(t)
	c, files := newTestCluster(t), fileTree{"model": modelContent("m"), "run": "#!/bin/sh\necho x >>model; : >../beside"}
	b := files.pack(t)
	s := c.add("a", Config{})
	withdraw := s.Offer(b)
	dir, release, err := s.Fetch(t.Context(), b.Hash)
	must(t, err)
	withdraw()
	run := exec.Command("./run")
	run.Dir = dir
	must(t, run.Run())
	must(t, os.MkdirAll(filepath.Join(dir, "d", "e"), 0o700))
	must(t, os.Chmod(filepath.Join(dir, "d"), 0))
	defer forceRemoveAll(s.FindWritten(dir).KeptDir)
	fetchAndCheck(t, s, b, files)
	release()
	fileTree{}.check(t, cacheDir(s.cfg.Dir).workPath(""))
	if info, _ := os.Stat(s.cfg.Dir); info.Mode().Perm() != 0o700 {
		t.Errorf("the cache has mode %v", info.Mode())
	}
}

func TestDefaultDirectory(t *testing.T) {
	home, temp := t.TempDir(), t.TempDir()
	t.Setenv("XDG_CACHE_HOME", "")
	t.Setenv("TMPDIR", temp)
	for value, want := range map[string]string{home: home, "": temp, os.DevNull: temp} {
		t.Setenv("HOME", value)
		if c, err := New(Config{}).findAndOpenCache(true); err != nil || !strings.HasPrefix(string(c), want) {
			t.Errorf("HOME=%s: got %s, %v", value, c, err)
		}
	}
	if os.Chown(home, os.Geteuid()+1, -1) == nil { // only root can
		if _, err := New(Config{Dir: home}).findAndOpenCache(true); err == nil {
			t.Error("the directory of another user was accepted")
		}
	}
}

func TestEviction(t *testing.T) {
	c := newTestCluster(t)
	s := c.add("a", Config{BytesMax: 3*modelBytes + modelBytes/2})
	bundles := make(map[rune]*Bundle)
	for _, name := range "abcde" {
		bundles[name] = fileTree{"model": modelContent(string(name))}.pack(t)
		s.Offer(bundles[name])
	}
	pin := func(name rune, want string) func() {
		t.Helper()
		release, err := s.Pin(t.Context(), bundles[name].Hash)
		must(t, err)
		got := ""
		for _, name := range "abcde" {
			got += strings.Repeat(string(name), len(s.CachedHashes(bundles[name].FileHashes())))
		}
		if got != want {
			t.Errorf("after %c the cache has %s, want %s", name, got, want)
		}
		return release
	}
	defer pin('a', "a")()
	pin('b', "ab")()
	pin('c', "abc")()
	pin('b', "abc")()
	defer pin('d', "abd")()
	defer pin('e', "ade")()
	if _, err := s.Pin(t.Context(), bundles['b'].Hash); err == nil || errors.Is(err, ErrRejected) {
		t.Errorf("with all files in use: got %v, want an error that may pass", err)
	}
	large := fileTree{"model": strings.Repeat(modelContent("l"), 4)}.pack(t)
	s.Offer(large)
	_, err := s.Pin(t.Context(), large.Hash)
	wantRejection(t, err, "take 5MiB, but the node caches at most 3584KiB")
}

func TestAFullDisk(t *testing.T) {
	s, files := newTestCluster(t).add("a", Config{}), fileTree{"model": modelContent("b")}
	old, b := fileTree{"model": modelContent("a")}.pack(t), files.pack(t)
	s.Offer(old)
	s.Offer(b)
	fetchAndCheck(t, s, old, fileTree{"model": modelContent("a")})
	s.diskFreeBytes = func(string) int64 { return 0 }
	if _, _, err := s.Fetch(t.Context(), b.Hash); !errors.Is(err, syscall.ENOSPC) || len(s.CachedHashes(old.FileHashes())) != 1 {
		t.Errorf("got %v, want a full disk and no eviction in vain", err)
	}
	s.diskFreeBytes = func(string) int64 { return modelBytes + modelBytes/2 }
	fetchAndCheck(t, s, b, files)
	if len(s.CachedHashes(old.FileHashes())) != 0 {
		t.Error("no room was made on the disk")
	}
}

func TestImport(t *testing.T) {
	c, files := newTestCluster(t), fileTree{"model": modelContent("m"), "run": "#!", "empty": ""}
	b, s := files.pack(t), c.add("a", Config{})
	var full, delta bytes.Buffer
	must(t, b.WriteUpload(&full, nil))
	if _, _, err := s.Import(t.Context(), bytes.NewReader(full.Bytes()[:modelBytes/2])); err == nil || !strings.Contains(err.Error(), "too early") {
		t.Errorf("half a bundle: got %v", err)
	}
	_, _, err := s.Import(t.Context(), bytes.NewReader(bytes.Replace(full.Bytes(), []byte("mmmm"), []byte("mmmx"), 1)))
	wantRejection(t, err, "changed")
	mustImport := func(r io.Reader) {
		hash, release, err := s.Import(t.Context(), r)
		if must(t, err); hash != b.Hash {
			t.Errorf("took %s, want %s", hash, b.Hash)
		}
		release()
	}
	mustImport(bytes.NewReader(full.Bytes()))
	mustImport(&full)
	if err := b.WriteUpload(&delta, s.CachedHashes(b.FileHashes())); err != nil || delta.Len() > 1000 {
		t.Errorf("wrote %d bytes to a node that has all files: %v", delta.Len(), err)
	}
	mustImport(&delta)
	fetchAndCheck(t, c.add("b", Config{}), b, files)

	must(t, os.Truncate(filepath.Join(b.dir, "model"), 1))
	err = b.WriteUpload(io.Discard, nil)
	wantRejection(t, err, `"model": it changed`)
}

// TestKill kills a process that holds a working copy of one bundle and has downloaded half of another. The download
// must resume, and the leftovers must be removed.
func TestKill(t *testing.T) {
	c, files := newTestCluster(t), fileTree{"model": modelContent("m")}
	caller := c.add("caller", Config{})
	b := files.pack(t)
	caller.Offer(b)
	if dir := os.Getenv("WEIR_TEST_CACHE"); dir != "" {
		s, first := c.add("a", Config{Dir: dir}), fileTree{"a": "1"}.pack(t)
		caller.Offer(first)
		_, release, err := s.Fetch(t.Context(), first.Hash)
		must(t, err)
		defer release()
		c.onWrite = func(sent int64) error {
			if sent > modelBytes/2 {
				fmt.Println("half")
				_, _ = io.Copy(io.Discard, os.Stdin)
			}
			return nil
		}
		fetchAndCheck(t, s, b, files)
		return
	}
	s := c.add("a", Config{})
	child := exec.Command(os.Args[0], "-test.run=^TestKill$")
	child.Env = append(os.Environ(), "WEIR_TEST_CACHE="+s.cfg.Dir, "TMPDIR="+t.TempDir())
	_, _ = child.StdinPipe()
	out, _ := child.StdoutPipe()
	must(t, child.Start())
	line, _ := bufio.NewReader(out).ReadString('\n')
	must(t, child.Process.Kill())
	if _ = child.Wait(); line != "half\n" {
		t.Fatalf("the child says %q", line)
	}
	fetchAndCheck(t, s, b, files)
	if sent := c.sentBytes.Load(); sent > modelBytes*3/4 {
		t.Errorf("%d bytes were sent, want the second half only", sent)
	}
	fileTree{}.check(t, cacheDir(s.cfg.Dir).workPath(""))
}
