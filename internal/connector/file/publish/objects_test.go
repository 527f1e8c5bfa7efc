package publish

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

var errCrashed = errors.New("the process has crashed")

// memoryStore is an ObjectStore whose ETags are the content. Once it has made changesLeft changes, it fails.
type memoryStore struct {
	mu          sync.Mutex
	objects     map[string]Object
	changesLeft int
}

func newMemoryStore() *memoryStore {
	s := &memoryStore{objects: make(map[string]Object), changesLeft: -1}
	RegisterObjectStore(s)
	return s
}

func (s *memoryStore) List(_ context.Context, prefix string) (listed []Object, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for address, o := range s.objects {
		if strings.HasPrefix(address, prefix) {
			listed = append(listed, Object{Address: address, ETag: o.ETag, Size: o.Size})
		}
	}
	return listed, nil
}

func (s *memoryStore) Stat(_ context.Context, address string) (Object, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if o, exists := s.objects[address]; exists {
		return o, nil
	}
	return Object{}, fs.ErrNotExist
}

// change makes a change. The response to the last one is lost.
func (s *memoryStore) change(do func()) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changesLeft != 0 {
		do()
		s.changesLeft--
	}
	if s.changesLeft == 0 {
		return errCrashed
	}
	return nil
}

func (s *memoryStore) store(to Object, content string) error {
	to.ETag, to.Size = content, int64(len(content))
	return s.change(func() { s.objects[to.Address] = to })
}

func (s *memoryStore) Upload(_ context.Context, path string, to Object) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return s.store(to, string(content))
}

func (s *memoryStore) Copy(ctx context.Context, from string, to Object) error {
	source, err := s.Stat(ctx, from)
	if err != nil {
		return err
	}
	return s.store(to, source.ETag)
}

func (s *memoryStore) Remove(_ context.Context, address, etag string) error {
	return s.change(func() {
		if s.objects[address].ETag == etag {
			delete(s.objects, address)
		}
	})
}

// put stores an object as a sink of owner would.
func (s *memoryStore) put(owner, address, content string) {
	_ = s.store(Object{Address: address, Token: address, Mark: OwnerMark(owner, address, int64(len(content)))}, content)
}

// contents returns the content of each object by its key, without those under a hidden prefix.
func (s *memoryStore) contents() map[string]string {
	contents := make(map[string]string)
	for address, o := range s.objects {
		if !strings.Contains(address, ".next/") {
			contents[strings.TrimPrefix(address, "s3://bucket/")] = o.ETag
		}
	}
	return contents
}

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// stageSeries returns a series with three old objects of its own, one of another owner, and two staged ones.
func stageSeries(t *testing.T, store *memoryStore) ObjectSeries {
	series := ObjectSeries{Template: "s3://bucket/{json:k}/{n}", Owner: "me"}
	for _, key := range []string{"a/00000001", "b/00000002", "b/00000003"} {
		store.put("me", "s3://bucket/"+key, "old")
	}
	store.put("another", "s3://bucket/a/00000004", "theirs")
	mustSucceed(t, series.PrepareStaging())
	store.put("me", series.hiddenPrefix()+"c/00000001", "new c")
	store.put("me", series.hiddenPrefix()+"b/00000002", "new b")
	return series
}

// The steps are stored and loaded, and a file becomes an object too. Somebody overwrites an old object after the steps are listed.
func TestObjectPublicationSurvivesACrashAfterEachChange(t *testing.T) {
	for _, keepsCopies := range []bool{false, true} {
		want := map[string]string{"a/00000004": "theirs", "b/00000003": "changed", "c/00000005": "new c", "b/00000006": "new b", "file": "new"}
		if keepsCopies {
			want["a/.00000001.1"], want["b/.00000002.1"] = "old", "old"
		}
		for changes, hasCrashed := 1, true; hasCrashed; changes++ {
			store, dir := newMemoryStore(), t.TempDir()
			p, err := stageSeries(t, store).PlanPublication(keepsCopies, false)
			mustSucceed(t, err)
			mustSucceed(t, os.WriteFile(filepath.Join(dir, "new"), []byte("new"), 0o600))
			move, err := NewMove(filepath.Join(dir, "new"), "s3://bucket/file")
			mustSucceed(t, err)
			p.Steps = append(p.Steps, move)
			mustSucceed(t, p.Store(filepath.Join(dir, "steps"), dir))
			_ = store.store(Object{Address: "s3://bucket/b/00000003"}, "changed")

			store.changesLeft = changes
			hasCrashed = p.Apply() != nil
			got := store.contents()
			hasAllOld, hasAllNew := got["a/00000001"] != "" && got["b/00000002"] != "", got["c/00000005"] != "" && got["b/00000006"] != ""
			if !hasAllOld && !hasAllNew {
				t.Errorf("after %d changes, the store has neither all old nor all new objects: %v", changes, got)
			}
			store.changesLeft = -1
			p, err = LoadPublication(filepath.Join(dir, "steps"), dir)
			mustSucceed(t, errors.Join(err, p.Apply(), p.Apply(), p.RemoveStaging()))
			if got := store.contents(); !maps.Equal(got, want) || len(store.objects) != len(want) {
				t.Errorf("after a crash at change %d, got %v, want %v", changes, store.objects, want)
			}
			if !store.objects["s3://bucket/c/00000005"].IsOwnedBy("me") {
				t.Error("the next publication would not recognize a new object")
			}
		}
	}
}

func TestObjectPublicationChecksAllStepsFirst(t *testing.T) {
	for name, damage := range map[string]func(*memoryStore, Step){
		"a staged object is deleted": func(s *memoryStore, move Step) { delete(s.objects, move.From) },
		"another run takes a number": func(s *memoryStore, move Step) { s.put("another", move.To, "theirs") },
	} {
		store := newMemoryStore()
		p, err := stageSeries(t, store).PlanPublication(false, false)
		mustSucceed(t, err)
		damage(store, p.Steps[1])
		before := store.contents()
		if err := p.Apply(); !errors.Is(err, ErrLost) || !maps.Equal(store.contents(), before) {
			t.Errorf("%s: got %v and %v, want %v and no change", name, err, store.contents(), ErrLost)
		}
	}
}

func TestUnmarkedObjects(t *testing.T) {
	store := newMemoryStore()
	series := stageSeries(t, store)
	for _, token := range []string{"", "of release 0.12.0"} {
		_ = store.store(Object{Address: "s3://bucket/a/00000009", Token: token}, "x")
		if got, err := series.HasUnmarkedObjects(); err != nil || got != (token != "") {
			t.Errorf("with the token %q: got %t and %v", token, got, err)
		}
	}
}
