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
	"weir/internal/servertest"
	"weir/internal/servertest/redistest"
	"weir/internal/tier"
	"weir/stream"
)

// sortedEntryBodies returns the body fields of all entries of a stream, in sorted order.
func sortedEntryBodies(t *testing.T, c rueidis.Client, name string) []string {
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
			return sortedEntryBodies(t, redistest.Client(t, server.URL()), "lines")
		},
		Kill: server.Kill, Start: server.Start, Freeze: server.Freeze, Thaw: server.Thaw,
	})
}

// A connection that breaks while it carries a Write, or the response to one, neither duplicates nor loses an entry.
func TestSinkSurvivesLostMessages(t *testing.T) {
	tier.In(t, tier.E2E)
	server := servertest.Redis(t)
	c := redistest.Client(t, server.URL())
	for name, fault := range map[string]func(p *faultProxy) (restore func()){
		"the answer is lost": func(p *faultProxy) func() {
			p.dropResponses.Store(true)
			return func() { p.dropResponses.Store(false) }
		},
		"the request is lost":        func(p *faultProxy) func() { p.dropRequests.Store(true); return func() { p.dropRequests.Store(false) } },
		"the request comes too late": func(p *faultProxy) func() { p.holdRequests.Store(true); return func() { p.holdRequests.Store(false) } },
	} {
		t.Run(name, func(t *testing.T) {
			p := newFaultProxy(t, server.Addr)
			s := openSink(t, SinkConfig{URL: "redis://" + p.addr, Stream: name})
			r := storetest.NewDedupSink(t, s)
			if err := r.WriteNew(t.Context(), storetest.NumberedRecords(0, 10)); err != nil {
				t.Fatal(err)
			}
			restore := fault(p)
			if err := s.Write(t.Context(), storetest.NumberedRecords(10, 20), stream.Seen{Source: 7}); stream.ExitCode(err) != 75 {
				t.Fatalf("error %v, want a Retry", err)
			}
			restore()
			if err := r.WriteNew(t.Context(), storetest.NumberedRecords(10, 20)); err != nil {
				t.Fatal(err)
			}
			p.releaseHeldRequests()
			if err := r.WriteNew(t.Context(), storetest.NumberedRecords(20, 30)); err != nil {
				t.Fatal(err)
			}
			if got := sortedEntryBodies(t, c, name); !slices.Equal(got, storetest.NumberedBodies(0, 30)) {
				t.Errorf("the stream has %q", got)
			}
		})
	}
}

// A sink that was presumed dead can no longer write once another sink has taken over its stream.
func TestNewSinkFencesOldSink(t *testing.T) {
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
	if got := sortedEntryBodies(t, redistest.Client(t, server.URL()), "s"); !slices.Equal(got, storetest.NumberedBodies(0, 30)) {
		t.Errorf("the stream has %q", got)
	}
}

func TestSinkStoresDedupSet(t *testing.T) {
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
	if n := len(sortedEntryBodies(t, redistest.Client(t, server.URL()), "s")); n < 100 || n > 300 {
		t.Errorf("the stream keeps %d entries, want about 100", n)
	}
}

func TestSinkMisconfigured(t *testing.T) {
	tier.In(t, tier.Gate)
	server := servertest.Redis(t, "--requirepass", "right", "--appendfsync", "everysec")
	prefix := "redis at " + server.Addr + ", stream "
	url := func(password string) string { return "redis://:" + password + "@" + server.Addr }
	c := redistest.Client(t, url("right"))
	if err := c.Do(t.Context(), c.B().Set().Key("text").Value("x").Build()).Error(); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct{ url, stream, want string }{
		{url("s3cret-canary"), "s", prefix + "s: WRONGPASS invalid username-password pair or user is disabled."},
		{"redis://" + server.Addr, "s", prefix + "s: NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time"},
		{url("right") + "/99", "s", prefix + "s: DB index is out of range"},
		{url("right"), "text", prefix + "text: WRONGTYPE Operation against a key holding the wrong kind of value"},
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
	// The sink waits while Redis is out of memory, and succeeds once there is memory again.
	setMaxMemory := func(value string) {
		if err := c.Do(t.Context(), c.B().ConfigSet().ParameterValue().ParameterValue("maxmemory", value).Build()).Error(); err != nil {
			t.Fatal(err)
		}
	}
	setMaxMemory("1")
	if err := s.Write(t.Context(), storetest.NumberedRecords(3, 10), stream.Seen{}); stream.ExitCode(err) != 75 || !strings.Contains(fmt.Sprint(err), "OOM") {
		t.Errorf("error %v, want a Retry of OOM", err)
	}
	setMaxMemory("0")
	if err := s.Write(t.Context(), storetest.NumberedRecords(3, 10), stream.Seen{}); err != nil {
		t.Error(err)
	}
	// If Redis loses all its data, the sink continues and logs a warning.
	if err := c.Do(t.Context(), c.B().Flushall().Build()).Error(); err != nil {
		t.Fatal(err)
	}
	if err := storetest.NewDedupSink(t, s).WriteNew(t.Context(), storetest.NumberedRecords(20, 30)); err != nil {
		t.Error(err)
	}
	if got := sortedEntryBodies(t, c, "s"); !slices.Equal(got, storetest.NumberedBodies(20, 30)) || !strings.Contains(log.String(), "redis lost acknowledged") {
		t.Errorf("the stream has %q; log %s", got, &log)
	}
}

// A server that is demoted to a replica keeps its connections, while its address leads to the new primary. The sink
// must reconnect.
func TestSinkReconnectsAfterFailover(t *testing.T) {
	tier.In(t, tier.E2E)
	old, next := servertest.Redis(t), servertest.Redis(t)
	p := newFaultProxy(t, old.Addr)
	r := storetest.NewDedupSink(t, openSink(t, SinkConfig{URL: "redis://" + p.addr, Stream: "s"}))
	if err := r.WriteNew(t.Context(), storetest.NumberedRecords(0, 10)); err != nil {
		t.Fatal(err)
	}
	host, port, _ := net.SplitHostPort(next.Addr)
	c := redistest.Client(t, old.URL())
	if err := c.Do(t.Context(), c.B().Replicaof().Host(host).Port(atoi(t, port)).Build()).Error(); err != nil {
		t.Fatal(err)
	}
	p.target.Store(next.Addr)
	if err := r.WriteNew(t.Context(), storetest.NumberedRecords(10, 20)); err != nil {
		t.Fatal(err)
	}
	if got := sortedEntryBodies(t, redistest.Client(t, next.URL()), "s"); !slices.Equal(got, storetest.NumberedBodies(10, 20)) {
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

// In a cluster, all keys that belong to a stream are in the stream's hash slot, whatever its name is.
func TestSinkKeysShareClusterSlot(t *testing.T) {
	tier.In(t, tier.E2E)
	server := servertest.Redis(t, "--cluster-enabled", "yes")
	c := redistest.Client(t, server.URL())
	if err := c.Do(t.Context(), c.B().ClusterAddslotsrange().StartSlotEndSlot().StartSlotEndSlot(0, 16383).Build()).Error(); err != nil {
		t.Fatal(err)
	}
	for ok := false; !ok; { // takes a second or two; bounded by the test's timeout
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
		if got := sortedEntryBodies(t, c, name); !slices.Equal(got, storetest.NumberedBodies(0, 10)) {
			t.Errorf("stream %s has %q", name, got)
		}
	}
}

// faultProxy is a TCP proxy between a sink and its server that can drop or delay messages.
type faultProxy struct {
	addr                                      string
	target                                    atomic.Value // address to which new connections are forwarded
	dropResponses, dropRequests, holdRequests atomic.Bool  // held requests wait for releaseHeldRequests

	mu           sync.Mutex
	conns        []net.Conn
	heldRequests []func()
}

func newFaultProxy(t *testing.T, target string) *faultProxy {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &faultProxy{addr: l.Addr().String()}
	p.target.Store(target)
	var wg sync.WaitGroup
	wg.Go(func() { // exits when l is closed
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", p.target.Load().(string))
			if err != nil {
				_ = client.Close()
				continue
			}
			p.mu.Lock()
			p.conns = append(p.conns, client, server)
			p.mu.Unlock()
			responsesDone := make(chan struct{})
			wg.Go(func() { p.forwardRequests(server, client, responsesDone) }) // exits when client is closed
			wg.Go(func() {                                                     // exits when server is closed
				p.forwardResponses(client, server)
				close(responsesDone)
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
		wg.Wait()
	})
	return p
}

// forwardRequests copies the sink's requests to the server. Dropping or holding a request closes the sink's connection.
func (p *faultProxy) forwardRequests(server, client net.Conn, responsesDone chan struct{}) {
	buf := make([]byte, 1<<20)
	for {
		n, err := client.Read(buf)
		if err != nil {
			if !p.holdRequests.Load() {
				_ = server.Close()
			}
			return
		}
		switch {
		case p.holdRequests.Load():
			text := bytes.Clone(buf[:n])
			p.mu.Lock()
			p.heldRequests = append(p.heldRequests, func() {
				_, _ = server.Write(text)
				<-responsesDone // the sink's side is already closed, so it never sees the response
				_ = server.Close()
			})
			p.mu.Unlock()
			_ = client.Close()
			return
		case p.dropRequests.Load():
			_ = client.Close()
			_ = server.Close()
			return
		}
		if _, err := server.Write(buf[:n]); err != nil {
			return
		}
	}
}

// forwardResponses copies the server's responses to the sink. Dropping a response closes the sink's connection.
func (p *faultProxy) forwardResponses(client, server net.Conn) {
	buf := make([]byte, 64<<10)
	for {
		n, err := server.Read(buf)
		if err != nil || p.dropResponses.Load() {
			_ = client.Close()
			return
		}
		if _, err := client.Write(buf[:n]); err != nil {
			return
		}
	}
}

// releaseHeldRequests delivers the held requests to the server.
func (p *faultProxy) releaseHeldRequests() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, f := range p.heldRequests {
		f()
	}
	p.heldRequests = nil
}

// Each line of a record gets the record's headers as fields, whatever their names are, and the next record gets only
// its own. An entire file is a single entry.
func TestSinkStoresHeadersAsFields(t *testing.T) {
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
	c := redistest.Client(t, server.URL())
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
