package ship

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
)

// environmentOfSize returns a request whose build writes one file, and counts itself in builds.
func environmentOfSize(key string, bytes int, builds *atomic.Int32) EnvironmentRequest {
	return EnvironmentRequest{Key: key, IsUsable: func(string) bool { return true }, OnMiss: func() {}, Build: func(dir string) error {
		builds.Add(1)
		return os.WriteFile(filepath.Join(dir, "package"), make([]byte, bytes), 0o600)
	}}
}

func mustAcquireEnvironment(t *testing.T, s *Store, req EnvironmentRequest) (string, func()) {
	t.Helper()
	dir, release, err := s.AcquireEnvironment(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(release)
	return dir, release
}

func TestConcurrentRequestsBuildOneEnvironment(t *testing.T) {
	const requests = 4
	cacheDir := t.TempDir()
	var builds atomic.Int32
	var missed, finished sync.WaitGroup
	missed.Add(requests)
	req := environmentOfSize("aa", 1, &builds)
	build := req.Build
	req.OnMiss, req.Build = missed.Done, func(dir string) error { missed.Wait(); return build(dir) }
	for range requests {
		finished.Go(func() {
			dir, release, err := New(Config{Dir: cacheDir}).AcquireEnvironment(t.Context(), req)
			if err == nil {
				defer release()
				_, err = os.Stat(filepath.Join(dir, "package"))
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	if finished.Wait(); builds.Load() != 1 {
		t.Errorf("%d builds, want 1", builds.Load())
	}
}

func TestIncompleteEnvironmentDoesNotCount(t *testing.T) {
	s := New(Config{Dir: t.TempDir()})
	var builds atomic.Int32
	req := environmentOfSize("aa", 1, &builds)
	failing := req
	failing.Build = func(string) error { return context.DeadlineExceeded }
	if _, _, err := s.AcquireEnvironment(t.Context(), failing); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("got %v, want the build's error", err)
	}
	c := cacheDir(s.cfg.Dir)
	for _, killed := range []string{"aa.killed", "bb.killed"} {
		if err := os.Mkdir(c.environmentPath(killed), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	dir, _ := mustAcquireEnvironment(t, s, req)
	if entries, _ := os.ReadDir(c.environmentPath("")); len(entries) != 1 || builds.Load() != 1 || !IsEnvironmentDir(dir) {
		t.Errorf("after %d builds, the cache has %v, want one build, and only %s", builds.Load(), entries, dir)
	}
	req.IsUsable = func(other string) bool { return other != dir }
	if other, _ := mustAcquireEnvironment(t, s, req); other == dir {
		t.Error("an environment that no longer works is used")
	}
}

func TestOnlyUnusedEnvironmentsAreEvicted(t *testing.T) {
	const size = 1 << 18
	s := New(Config{Dir: t.TempDir(), BytesMax: 3*size + size/2})
	var builds atomic.Int32
	dirs := make(map[string]string)
	for _, key := range []string{"held", "old", "recent", "old", "new"} { // The second use makes "old" the more recent one.
		dir, release := mustAcquireEnvironment(t, s, environmentOfSize(key, size, &builds))
		if dirs[key] = dir; key != "held" {
			release()
		}
	}
	for key, dir := range dirs {
		if _, err := os.Stat(dir); (err != nil) != (key == "recent") {
			t.Errorf("%s: got %v, want only the least recently used one to be gone", key, err)
		}
	}
}
