package redis

import (
	"bytes"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/redis/rueidis"

	"weir/internal/connector/store"
	"weir/internal/connector/store/storetest"
	"weir/internal/tier"
	"weir/node/servertest"
	"weir/stream"
)

// sinkEntries are the bodies of a stream, sorted.
func sinkEntries(t *testing.T, c rueidis.Client, name string) []string {
	t.Helper()
	got, err := c.Do(t.Context(), c.B().Xrange().Key(name).Start("-").End("+").Build()).AsXRange()
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, e := range got {
		if len(e.FieldValues["id"]) != 2*store.IDBytes {
			t.Errorf("an entry without its ID: %v", e)
		}
		all = append(all, e.FieldValues["body"])
	}
	slices.Sort(all)
	return all
}

func openSink(t *testing.T, cfg SinkConfig) stream.Sink {
	t.Helper()
	s, err := NewSink(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

func TestSink(t *testing.T) {
	tier.In(t, tier.Gate)
	t.Parallel()
	server := servertest.Redis(t)
	storetest.Run(t, storetest.Store{
		Open: func(*testing.T) stream.Sink { return openSink(t, SinkConfig{URL: server.URL(), Stream: "lines"}) },
		Lines: func(t *testing.T) []string {
			return sinkEntries(t, servertest.RedisClient(t, server.URL()), "lines")
		},
		Kill: server.Kill, Start: server.Start, Freeze: server.Freeze, Thaw: server.Thaw,
	})
}

// A connection that dies with the answer to a Write on it, or with the Write itself, makes no entry
// twice and loses none.
func TestSinkAnswerLost(t *testing.T) {
	tier.In(t, tier.E2E)
	server := servertest.Redis(t)
	c := servertest.RedisClient(t, server.URL())
	for name, fault := range map[string]func(p *sinkProxy) (heal func()){
		"the answer is lost":         func(p *sinkProxy) func() { p.swallow.Store(true); return func() { p.swallow.Store(false) } },
		"the request is lost":        func(p *sinkProxy) func() { p.drop.Store(true); return func() { p.drop.Store(false) } },
		"the request comes too late": func(p *sinkProxy) func() { p.hold.Store(true); return func() { p.hold.Store(false) } },
	} {
		t.Run(name, func(t *testing.T) {
			p := newSinkProxy(t, server.Addr)
			s := openSink(t, SinkConfig{URL: "redis://" + p.addr, Stream: name})
			r := storetest.NewDedupSink(t, s)
			if err := r.WriteNew(t.Context(), storetest.NumberedRecords(0, 10)); err != nil {
				t.Fatal(err)
			}
			heal := fault(p)
			if err := s.Write(t.Context(), storetest.NumberedRecords(10, 20), stream.Seen{Source: 7}); stream.ExitCode(err) != 75 {
				t.Fatalf("error %v, want a Retry", err)
			}
			heal()
			if err := r.WriteNew(t.Context(), storetest.NumberedRecords(10, 20)); err != nil {
				t.Fatal(err)
			}
			p.release()
			if err := r.WriteNew(t.Context(), storetest.NumberedRecords(20, 30)); err != nil {
				t.Fatal(err)
			}
			if got := sinkEntries(t, c, name); !slices.Equal(got, storetest.NumberedBodies(0, 30)) {
				t.Errorf("the stream has %q", got)
			}
		})
	}
}

// A sink that was taken for dead writes no more once another has begun.
func TestSinkTwoSinks(t *testing.T) {
	tier.In(t, tier.E2E)
	server := servertest.Redis(t)
	old := storetest.NewDedupSink(t, openSink(t, SinkConfig{URL: server.URL(), Stream: "s"}))
	if err := old.WriteNew(t.Context(), storetest.NumberedRecords(0, 10)); err != nil {
		t.Fatal(err)
	}
	next := storetest.NewDedupSink(t, openSink(t, SinkConfig{URL: server.URL(), Stream: "s"}))
	err := old.Sink.Write(t.Context(), storetest.NumberedRecords(10, 20), stream.Seen{})
	if want := "redis at " + server.Addr + ", stream s: another sink writes to it now: give each node a stream of its own, with {node} in the name"; stream.ExitCode(err) != 75 || err.Error() != want {
		t.Errorf("error %v, want %s", err, want)
	}
	if err := next.WriteNew(t.Context(), storetest.NumberedRecords(0, 30)); err != nil {
		t.Fatal(err)
	}
	if got := sinkEntries(t, servertest.RedisClient(t, server.URL()), "s"); !slices.Equal(got, storetest.NumberedBodies(0, 30)) {
		t.Errorf("the stream has %q", got)
	}
}

func TestSinkSeen(t *testing.T) {
	tier.In(t, tier.E2E)
	server := servertest.Redis(t)
	s := openSink(t, SinkConfig{URL: server.URL(), Stream: "s", MaxLen: 100})
	for i, seen := range []stream.Seen{
		{Source: 1, Bytes: []byte("a\x00")}, {Source: 2, Bytes: []byte("other")}, {Source: 1, Bytes: []byte("b")},
		{Source: 1, Bytes: []byte("c"), Whole: true}, {Source: 1, Bytes: []byte("d")},
	} {
		if err := s.Write(t.Context(), storetest.NumberedRecords(1000*i, 1000*i+1000), seen); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := s.Load(t.Context(), 1); err != nil || string(got) != "cd" {
		t.Errorf("loaded %q, %v", got, err)
	}
	if got, err := s.Load(t.Context(), 3); err != nil || got != nil {
		t.Errorf("loaded %q, %v", got, err)
	}
	if n := len(sinkEntries(t, servertest.RedisClient(t, server.URL()), "s")); n < 100 || n > 300 {
		t.Errorf("the stream keeps %d entries, want about 100", n)
	}
}

func TestSinkMisconfigured(t *testing.T) {
	tier.In(t, tier.Gate)
	server := servertest.Redis(t, "--requirepass", "right", "--appendfsync", "everysec")
	at := "redis at " + server.Addr + ", stream "
	url := func(password string) string { return "redis://:" + password + "@" + server.Addr }
	c := servertest.RedisClient(t, url("right"))
	if err := c.Do(t.Context(), c.B().Set().Key("text").Value("x").Build()).Error(); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct{ url, stream, want string }{
		{url("s3cret-canary"), "s", at + "s: WRONGPASS invalid username-password pair or user is disabled."},
		{"redis://" + server.Addr, "s", at + "s: NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time"},
		{url("right") + "/99", "s", at + "s: DB index is out of range"},
		{url("right"), "text", at + "text: WRONGTYPE Operation against a key holding the wrong kind of value"},
	} {
		err := openSink(t, SinkConfig{URL: tc.url, Stream: tc.stream}).Write(t.Context(), storetest.NumberedRecords(0, 1), stream.Seen{})
		if stream.ExitCode(err) != 78 || err.Error() != tc.want {
			t.Errorf("error %v (%d), want %s", err, stream.ExitCode(err), tc.want)
		}
	}
	if _, err := NewSink(SinkConfig{URL: "redis://:s3cret-canary@host:x:y/"}); stream.ExitCode(err) != 78 || strings.Contains(err.Error(), "canary") {
		t.Errorf("error %v", err)
	}

	var log bytes.Buffer
	s := openSink(t, SinkConfig{URL: url("right"), Stream: "s", Log: slog.New(slog.NewTextHandler(&log, nil))})
	for i := range 3 {
		if err := s.Write(t.Context(), storetest.NumberedRecords(i, i+1), stream.Seen{}); err != nil {
			t.Fatal(err)
		}
	}
	if n := strings.Count(log.String(), "appendfsync=everysec"); n != 1 {
		t.Errorf("warned %d times: %s", n, &log)
	}
	// A Redis without memory has the sink wait, and takes what comes when there is some.
	limit := func(to string) {
		if err := c.Do(t.Context(), c.B().ConfigSet().ParameterValue().ParameterValue("maxmemory", to).Build()).Error(); err != nil {
			t.Fatal(err)
		}
	}
	limit("1")
	if err := s.Write(t.Context(), storetest.NumberedRecords(3, 10), stream.Seen{}); stream.ExitCode(err) != 75 || !strings.Contains(fmt.Sprint(err), "OOM") {
		t.Errorf("error %v, want a Retry of OOM", err)
	}
	limit("0")
	if err := s.Write(t.Context(), storetest.NumberedRecords(3, 10), stream.Seen{}); err != nil {
		t.Error(err)
	}
	// One that lost all goes on, and it is said.
	if err := c.Do(t.Context(), c.B().Flushall().Build()).Error(); err != nil {
		t.Fatal(err)
	}
	if err := storetest.NewDedupSink(t, s).WriteNew(t.Context(), storetest.NumberedRecords(20, 30)); err != nil {
		t.Error(err)
	}
	if got := sinkEntries(t, c, "s"); !slices.Equal(got, storetest.NumberedBodies(20, 30)) || !strings.Contains(log.String(), "redis lost what it had acknowledged") {
		t.Errorf("the stream has %q; log %s", got, &log)
	}
}

// A server that became a replica keeps its connections, while its address leads to another: the sink connects again.
func TestSinkFailover(t *testing.T) {
	tier.In(t, tier.E2E)
	old, next := servertest.Redis(t), servertest.Redis(t)
	p := newSinkProxy(t, old.Addr)
	r := storetest.NewDedupSink(t, openSink(t, SinkConfig{URL: "redis://" + p.addr, Stream: "s"}))
	if err := r.WriteNew(t.Context(), storetest.NumberedRecords(0, 10)); err != nil {
		t.Fatal(err)
	}
	host, port, _ := net.SplitHostPort(next.Addr)
	c := servertest.RedisClient(t, old.URL())
	if err := c.Do(t.Context(), c.B().Replicaof().Host(host).Port(atoi(t, port)).Build()).Error(); err != nil {
		t.Fatal(err)
	}
	p.to.Store(next.Addr)
	if err := r.WriteNew(t.Context(), storetest.NumberedRecords(10, 20)); err != nil {
		t.Fatal(err)
	}
	if got := sinkEntries(t, servertest.RedisClient(t, next.URL()), "s"); !slices.Equal(got, storetest.NumberedBodies(10, 20)) {
		t.Errorf("the new primary has %q", got)
	}
}

func atoi(t *testing.T, s string) int64 {
	t.Helper()
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// In a cluster all keys of a stream are in its slot, whatever its name.
func TestSinkCluster(t *testing.T) {
	tier.In(t, tier.E2E)
	server := servertest.Redis(t, "--cluster-enabled", "yes")
	c := servertest.RedisClient(t, server.URL())
	if err := c.Do(t.Context(), c.B().ClusterAddslotsrange().StartSlotEndSlot().StartSlotEndSlot(0, 16383).Build()).Error(); err != nil {
		t.Fatal(err)
	}
	for ok := false; !ok; { // within a second or two; the test's own time ends it
		info, err := c.Do(t.Context(), c.B().ClusterInfo().Build()).ToString()
		if err != nil {
			t.Fatal(err)
		}
		ok = strings.Contains(info, "cluster_state:ok")
	}
	for _, name := range []string{"lines", "app:{7}:lines"} {
		r := storetest.NewDedupSink(t, openSink(t, SinkConfig{URL: server.URL(), Stream: name}))
		if err := r.WriteNew(t.Context(), storetest.NumberedRecords(0, 10)); err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if got := sinkEntries(t, c, name); !slices.Equal(got, storetest.NumberedBodies(0, 10)) {
			t.Errorf("stream %s has %q", name, got)
		}
	}
}

// sinkProxy stands between a sink and its server, and spoils what passes.
type sinkProxy struct {
	addr                string
	to                  atomic.Value // where new connections lead
	swallow, drop, hold atomic.Bool  // answers; requests; requests, until release

	mu    sync.Mutex
	conns []net.Conn
	held  []func()
}

func newSinkProxy(t *testing.T, to string) *sinkProxy {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &sinkProxy{addr: l.Addr().String()}
	p.to.Store(to)
	var all sync.WaitGroup
	all.Go(func() { // ended by l's end
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("tcp", p.to.Load().(string))
			if err != nil {
				_ = near.Close()
				continue
			}
			p.mu.Lock()
			p.conns = append(p.conns, near, far)
			p.mu.Unlock()
			answered := make(chan struct{})
			all.Go(func() { p.requests(far, near, answered) }) // ended by near's end
			all.Go(func() {                                    // ended by far's end
				p.answers(near, far)
				close(answered)
			})
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		p.mu.Lock()
		for _, c := range p.conns {
			_ = c.Close()
		}
		p.mu.Unlock()
		all.Wait()
	})
	return p
}

// requests carries what the sink asks. A request that is dropped or held ends the sink's connection.
func (p *sinkProxy) requests(far, near net.Conn, answered chan struct{}) {
	buf := make([]byte, 1<<20)
	for {
		n, err := near.Read(buf)
		if err != nil {
			if !p.hold.Load() {
				_ = far.Close()
			}
			return
		}
		switch {
		case p.hold.Load():
			text := bytes.Clone(buf[:n])
			p.mu.Lock()
			p.held = append(p.held, func() {
				_, _ = far.Write(text)
				<-answered // which the sink's end of it does not live to see
				_ = far.Close()
			})
			p.mu.Unlock()
			_ = near.Close()
			return
		case p.drop.Load():
			_ = near.Close()
			_ = far.Close()
			return
		}
		if _, err := far.Write(buf[:n]); err != nil {
			return
		}
	}
}

// answers carries what the server answers. One that is swallowed ends the sink's connection.
func (p *sinkProxy) answers(near, far net.Conn) {
	buf := make([]byte, 64<<10)
	for {
		n, err := far.Read(buf)
		if err != nil || p.swallow.Load() {
			_ = near.Close()
			return
		}
		if _, err := near.Write(buf[:n]); err != nil {
			return
		}
	}
}

// release has the server get what was held.
func (p *sinkProxy) release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, f := range p.held {
		f()
	}
	p.held = nil
}

// Each line of a record has the record's headers as fields, whatever their names; the record behind it has its own. A whole file is one entry.
func TestSinkHeaders(t *testing.T) {
	tier.In(t, tier.Gate)
	server := servertest.Redis(t)
	s := openSink(t, SinkConfig{URL: server.URL(), Stream: "s"})
	rs := []stream.Record{
		{Out: stream.Out{Body: []byte("a\nb"), Header: map[string]string{"line": "7", "host": "h\x00"}}},
		{Out: stream.Out{Body: []byte("c")}},
		{Out: stream.Out{Body: []byte("e\nf\n"), Header: map[string]string{stream.HeaderRecord: stream.RecordFile}}},
		{Out: stream.Out{Body: []byte("d"), Header: map[string]string{"id": ""}}},
	}
	if err := s.Write(t.Context(), rs, stream.Seen{}); err != nil {
		t.Fatal(err)
	}
	c := servertest.RedisClient(t, server.URL())
	got, err := c.Do(t.Context(), c.B().Xrange().Key("s").Start("-").End("+").Build()).AsXRange()
	if err != nil {
		t.Fatal(err)
	}
	want := []map[string]string{
		{"line": "0", "body": "a", "header:line": "7", "header:host": "h\x00"}, {"line": "1", "body": "b", "header:line": "7", "header:host": "h\x00"},
		{"line": "0", "body": "c"}, {"line": "0", "body": "e\nf\n", "header:" + stream.HeaderRecord: stream.RecordFile},
		{"line": "0", "body": "d", "header:id": ""},
	}
	for i, e := range got {
		if len(e.FieldValues["id"]) != 2*store.IDBytes {
			t.Errorf("entry %d has the ID %q", i, e.FieldValues["id"])
		}
		delete(e.FieldValues, "id")
		if i >= len(want) || !maps.Equal(e.FieldValues, want[i]) {
			t.Errorf("entry %d is %q", i, e.FieldValues)
		}
	}
	if len(got) != len(want) {
		t.Errorf("%d entries, want %d", len(got), len(want))
	}
}
