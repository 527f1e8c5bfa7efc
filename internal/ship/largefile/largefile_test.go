package largefile

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/record/fileref"
	"weir/internal/ship"
	"weir/stream"
	"weir/topology"
)

var testContent = strings.Repeat("0123456789", 1000)

// nodePair is an owner and a consumer, connected by pipes.
type nodePair struct {
	t               *testing.T
	dir             string
	owner, consumer *Scope

	isRemote    bool  // the consumer cannot see the owner's files
	isDown      bool  // the owner does not respond
	streamBytes int64 // each stream breaks after this much content
	sentBytes   atomic.Int64
}

func (p *nodePair) Write(b []byte) (int, error) {
	p.sentBytes.Add(int64(len(b)))
	return len(b), nil
}

// withNodePair runs a test in virtual time, and checks that it leaves no scratch files.
func withNodePair(t *testing.T, test func(*testing.T, *nodePair)) {
	synctest.Test(t, func(t *testing.T) {
		p := &nodePair{t: t, dir: t.TempDir(), streamBytes: 1 << 30}
		p.owner, p.consumer = p.newScope("owner"), p.newScope("consumer")
		test(t, p)
		p.owner.Close()
		p.consumer.Close()
		if left, _ := filepath.Glob(p.dir + "/*/work/*"); len(left) > 0 {
			t.Errorf("scratch files are left: %q", left)
		}
	})
}

func (p *nodePair) newScope(id topology.NodeID) *Scope {
	store := ship.New(ship.Config{
		Dir: filepath.Join(p.dir, string(id)),
		Open: func(ctx context.Context, _ topology.NodeID) (net.Conn, error) {
			if p.isDown {
				return nil, errors.New("no response")
			}
			client, server := net.Pipe()
			go func() {
				defer server.Close()
				p.owner.service.cfg.Store.Handle(ctx, server)
			}()
			return client, nil
		},
		OpenFile: func(ctx context.Context, key []byte, from int64) (io.ReadCloser, ship.Location, error) {
			f, location, err := p.owner.service.OpenForPeer(ctx, key, from)
			if p.isRemote {
				location.Version = "another inode"
			}
			return struct {
				io.Reader
				io.Closer
			}{io.TeeReader(io.LimitReader(f, p.streamBytes), p), f}, location, err
		},
	})
	return NewService(Config{
		Self: id, Store: store, Roster: func() []topology.NodeID { return []topology.NodeID{"owner"} },
		DeadLetterPath: func(string) string { return "" },
	}).NewScope("p")
}

func (p *nodePair) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

// addInput creates a file, and returns the headers of its reference. The owner's tap reads only *.in.
func (p *nodePair) addInput(name string) map[string]string {
	path := filepath.Join(p.dir, name)
	p.must(os.WriteFile(path, []byte(testContent), 0o600))
	p.must(os.Chtimes(path, time.Time{}, time.Unix(1, 0)))
	info, err := os.Stat(path)
	p.must(err)
	p.owner.ServeInputs(Inputs{Contains: func(path string) bool { return filepath.Ext(path) == ".in" }})
	ref, err := p.owner.InputRef(p.t.Context(), strings.NewReader(testContent), info, io.Discard)
	p.must(err)
	return map[string]string{fileref.Header: ref.String(), fileref.HeaderPath: path}
}

type fakeRetainer struct{ ack func() }

func (r *fakeRetainer) RetainFiles(release func()) error {
	r.ack = release
	return nil
}

// publish creates an output on the owner.
func (p *nodePair) publish(content string) (header map[string]string, ack func(), err error) {
	w, err := p.owner.NewWorkspace(p.t.Context())
	p.must(err)
	defer w.Close()
	out, err := w.WriteOutput(p.t.Context(), strings.NewReader(content))
	p.must(err)
	var em fakeRetainer
	refs, err := w.Publish(p.t.Context(), &em, []Output{out})
	if err != nil {
		return nil, nil, err
	}
	return map[string]string{fileref.Header: refs[0].String()}, em.ack, nil
}

func (p *nodePair) scratchEntries() int {
	synctest.Wait()
	entries, _ := filepath.Glob(p.dir + "/*/work/*/*")
	return len(entries)
}

func TestCopyInput(t *testing.T) {
	write := func(content string) func(*nodePair, string) {
		return func(p *nodePair, path string) { p.must(os.WriteFile(path, []byte(content), 0o600)) }
	}
	for _, tc := range []struct {
		name, file string
		prepare    func(p *nodePair, path string)
		wantClass  func(error) bool // nil for success
		wantText   string
	}{
		{"streams break", "a.in", func(p *nodePair, _ string) { p.streamBytes = 999 }, nil, ""},
		{"touched", "a.in", write(testContent), nil, ""},
		{"same size", "a.in", write("x" + testContent[1:]), stream.IsPoison, "a.in: it has changed"},
		{"grown", "a.in", write(testContent + "x"), stream.IsPoison, "a.in: it has changed"},
		{"removed", "a.in", func(p *nodePair, path string) { p.must(os.Remove(path)) }, stream.IsPoison, "no such file"},
		{"outside the tap's pattern", "a.other", func(*nodePair, string) {}, stream.IsPoison, "no running node has it"},
		{"another pipeline", "a.in", func(p *nodePair, _ string) { p.consumer.pipeline = "q" }, stream.IsPoison, "no running node has it"},
		{"owner is down", "a.in", func(p *nodePair, _ string) { p.isDown = true }, stream.IsDeferred, "node owner: no response"},
	} {
		for where, wantSent := range map[string]int{"local": 0, "remote": len(testContent)} {
			t.Run(tc.name+"/"+where, func(t *testing.T) {
				withNodePair(t, func(t *testing.T, p *nodePair) {
					p.isRemote = wantSent > 0
					header := p.addInput(tc.file)
					tc.prepare(p, header[fileref.HeaderPath])
					var got bytes.Buffer
					err := p.consumer.CopyTo(t.Context(), header, &got)
					if tc.wantClass == nil && (err != nil || got.String() != testContent || p.sentBytes.Load() != int64(wantSent)) {
						t.Errorf("got %d bytes, of which %d were sent: %v", got.Len(), p.sentBytes.Load(), err)
					}
					if tc.wantClass != nil && (!tc.wantClass(err) || !strings.Contains(err.Error(), tc.wantText)) {
						t.Errorf("got %v, want %q", err, tc.wantText)
					}
				})
			})
		}
	}
}

func TestOutputsWaitForReadersAndEndAtTheirAck(t *testing.T) {
	withNodePair(t, func(t *testing.T, p *nodePair) {
		header, ack, err := p.publish(testContent)
		p.must(err)
		var admitted atomic.Bool
		go func() { admitted.Store(p.owner.AwaitBacklog(t.Context(), 1) == nil) }()
		if synctest.Wait(); admitted.Load() {
			t.Error("the next run starts although the output is unread")
		}
		p.must(p.consumer.CopyTo(t.Context(), header, io.Discard))
		if p.scratchEntries() != 1 || !admitted.Load() {
			t.Error("an output that was read must stay, and admit the next run")
		}
		if ack(); p.scratchEntries() != 0 || len(p.owner.service.outputs) != 0 {
			t.Error("the output has outlived its ack")
		}
	})
}

func TestOnlyOneSinkLinksAnOutput(t *testing.T) {
	withNodePair(t, func(t *testing.T, p *nodePair) {
		header, _, err := p.publish(testContent)
		p.must(err)
		for _, wantLinks := range []int{2, 1} {
			f, err := os.CreateTemp(p.dir, "")
			p.must(err)
			p.must(errors.Join(p.consumer.SaveAs(t.Context(), header, f), f.Close()))
			info, err := os.Stat(f.Name())
			p.must(err)
			if got, _ := os.ReadFile(f.Name()); string(got) != testContent || int(inodeOf(info).Nlink) != wantLinks || info.Mode() != 0o600 {
				t.Errorf("%d bytes, mode %v and %d links, want %d links", len(got), info.Mode(), inodeOf(info).Nlink, wantLinks)
			}
		}
	})
}

func TestPrefetchIsUsedOrExpires(t *testing.T) {
	withNodePair(t, func(t *testing.T, p *nodePair) {
		p.isRemote = true
		used := p.addInput("used.in")
		p.consumer.Prefetch(t.Context(), used)
		p.consumer.Prefetch(t.Context(), p.addInput("recalled.in"))
		p.consumer.Prefetch(t.Context(), p.addInput("excess.in"))
		if n := p.scratchEntries(); n != maxPrefetches {
			t.Errorf("%d files are prefetched, want %d", n, maxPrefetches)
		}
		p.isDown = true
		f, err := p.consumer.Open(t.Context(), used)
		p.must(err)
		time.Sleep(prefetchLifetime) // virtual time
		if got, _ := io.ReadAll(f); string(got) != testContent || f.Close() != nil || p.scratchEntries() != 0 {
			t.Errorf("read %d bytes, and %d files are left", len(got), p.scratchEntries())
		}
	})
}
