package endpoint_test

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/wait"
	httpconnector "weir/internal/connector/http"
	"weir/internal/failure/breaker"
	"weir/internal/worker"
	"weir/internal/worker/workerconfig"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/receive"
	"weir/stream/send"
	"weir/stream/sinkhandler"
	"weir/topology"
)

const (
	rigCapacity   = 16
	rigBlockLines = 40
	rigTimeout    = 3 * time.Second
)

// A service is an HTTP endpoint whose behavior changes over time. Each line of a request is a number.
type service struct {
	latency     time.Duration
	bad         map[int]int // the status for each bad line
	perSecond   int         // the limit on requests in each second; 0 means none
	limitStatus int         // for the requests above perSecond or workers; 0 means 429
	workers     int         // the limit on concurrent requests; 0 means none
	outage      outage
	retryAfter  string // the header of the responses during the outage

	badBlockDelay time.Duration // how much longer a complete block takes to fail, so that later ones may succeed first

	mu          sync.Mutex
	served      map[int]int // how often each line was accepted
	requests    int
	rateLimited int
	jitter      *rand.Rand
	calls       []*call // in the order of their starts
	outageEnd   time.Time
	window      map[int64]int // requests by second
	workEnds    []time.Time   // of the requests that occupy workers
}

// A call is a request that the service has received.
type call struct {
	lines              []int
	status             int
	startedAt, endedAt time.Time
}

// An outage starts once a number of lines have been accepted.
type outage struct {
	afterLines int
	lasts      time.Duration
	status     int
}

// respond decides on the status of a request, and how long it takes.
func (s *service) respond(lines []int) (status int, delay time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	s.requests++
	if s.outageEnd.IsZero() && len(s.served) >= s.outage.afterLines {
		s.outageEnd = now.Add(s.outage.lasts)
	}
	if now.Before(s.outageEnd) {
		return s.outage.status, time.Millisecond
	}
	s.workEnds = slices.DeleteFunc(s.workEnds, func(end time.Time) bool { return !end.After(now) })
	if s.window[now.Unix()]++; s.perSecond > 0 && s.window[now.Unix()] > s.perSecond || s.workers > 0 && len(s.workEnds) == s.workers {
		s.rateLimited++
		return cmp.Or(s.limitStatus, http.StatusTooManyRequests), time.Millisecond
	}
	for _, n := range lines {
		if s.bad[n] != 0 {
			if len(lines) == rigBlockLines {
				delay = s.badBlockDelay
			}
			return s.bad[n], delay + time.Millisecond
		}
	}
	delay = s.latency
	for _, n := range lines {
		s.served[n]++
	}
	s.workEnds = append(s.workEnds, now.Add(delay))
	return http.StatusOK, delay
}

func (s *service) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	status, delay := s.respond(numbersOf(body))
	s.mu.Lock()
	delay += time.Duration(s.jitter.Int64N(int64(time.Millisecond / 2))) // Calls that ended at the same instant would have no defined order.
	s.calls = append(s.calls, &call{numbersOf(body), status, time.Now(), time.Now().Add(delay)})
	s.mu.Unlock()
	if wait.Sleep(r.Context(), delay) != nil {
		return
	}
	if s.retryAfter != "" && status == s.outage.status {
		w.Header().Set("Retry-After", s.retryAfter)
	}
	w.WriteHeader(status)
}

func numbersOf(body []byte) (numbers []int) {
	for _, field := range strings.Fields(string(body)) {
		n, _ := strconv.Atoi(field)
		numbers = append(numbers, n)
	}
	return numbers
}

// pipeListener is a net.Listener without a network.
type pipeListener struct {
	ctx   context.Context
	conns chan net.Conn
}

func (l pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}
func (pipeListener) Close() error   { return nil }
func (pipeListener) Addr() net.Addr { return new(net.TCPAddr) }

func (l pipeListener) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case l.conns <- server:
		return client, nil
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

// numberReader reads the numbers from 0 as lines.
type numberReader struct{ next, end, perRecord int }

func (r *numberReader) Next(context.Context) (stream.Out, stream.Position, error) {
	if r.next == r.end {
		return stream.Out{}, nil, io.EOF
	}
	var body []byte
	for last := min(r.next+r.perRecord, r.end); r.next < last; r.next++ {
		body = fmt.Appendln(body, r.next)
	}
	return stream.Out{Body: bytes.TrimSpace(body), Header: map[string]string{"k": "v"}}, body, nil
}
func (*numberReader) Done(stream.Position, error) {}
func (*numberReader) Close() error                { return nil }

// A client is a way to call the service.
type client struct {
	name           string
	linesPerRecord int
	isSink         bool
	isKeyed        bool
	hasOneKey      bool // The role gets one record at a time, as an ordered role does.
	deadStatuses   []int
	retryStatuses  []int
	nonIdempotent  bool
	limits         breaker.Limits
	attempts       int // 0 means 3
	batch          *workerconfig.Batch
}

var clients = []client{
	{name: "role", linesPerRecord: 1},
	{name: "keyed role", linesPerRecord: 1, isKeyed: true},
	{name: "role with blocks", linesPerRecord: rigBlockLines},
	{name: "role with batches", linesPerRecord: 1, batch: &workerconfig.Batch{Lines: 4, Wait: 10 * time.Millisecond}},
	{name: "sink", linesPerRecord: 1, isSink: true},
	{name: "sink with blocks", linesPerRecord: rigBlockLines, isSink: true},
	{name: "role with one key", linesPerRecord: 1, isKeyed: true, hasOneKey: true},
	{name: "keyed role with blocks", linesPerRecord: rigBlockLines, isKeyed: true},
	{name: "role with one key and blocks", linesPerRecord: rigBlockLines, isKeyed: true, hasOneKey: true},
}

func (c client) inletConfig(t *testing.T) receive.InletConfig {
	const url = "http://127.0.0.1:1" // never dialed
	cfg := receive.InletConfig{Role: "work", Capacity: rigCapacity, Backoff: stream.Backoff{}.OrDefault(), Serial: c.isSink, Attempts: cmp.Or(c.attempts, 3)}
	if c.isSink {
		sink, err := httpconnector.NewSink(httpconnector.SinkConfig{URL: url, Dead: c.deadStatuses, Timeout: rigTimeout, Attempts: cfg.Attempts})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = sink.Close() })
		cfg.Handler = sinkhandler.New(sinkhandler.Config{Sink: sink})
		cfg.Breaker = c.breakerFor(sink)
		return cfg
	}
	var err error
	if cfg.Handler, err = worker.HTTP(workerconfig.HTTPConfig{
		URL: url, Dead: c.deadStatuses, Timeout: rigTimeout, Capacity: rigCapacity, Batch: c.batch, Attempts: cfg.Attempts,
		Retry: c.retryStatuses, NonIdempotent: c.nonIdempotent,
	}); err != nil {
		t.Fatal(err)
	}
	cfg.Breaker = c.breakerFor(cfg.Handler)
	return cfg
}

func (c client) breakerFor(caller any) *breaker.Config {
	called, _ := breaker.ServiceOf(caller)
	return &breaker.Config{Policy: breaker.StopWhenStalled, Limits: c.limits, Service: called}
}

// runResult is the outcome of a run against a service.
type runResult struct {
	took    time.Duration
	endedAt time.Time
	dead    map[int]bool
	stopped string // why the run stopped early
}

// runAlone is like run, and creates its own synctest bubble.
func (c client) runAlone(t *testing.T, s *service, lines int) (res runResult) {
	synctest.Test(t, func(t *testing.T) { res = c.run(t, s, lines) })
	return res
}

// run sends a number of lines to the service. It must be called in a synctest bubble.
func (c client) run(t *testing.T, s *service, lines int) runResult {
	s.served, s.window = make(map[int]int), make(map[int64]int)
	s.jitter = rand.New(rand.NewPCG(1, uint64(lines)))
	ctx, stop := context.WithCancel(t.Context())
	var group sync.WaitGroup
	listener, server := pipeListener{ctx, make(chan net.Conn)}, &http.Server{Handler: s}
	group.Go(func() { _ = server.Serve(listener) })
	original := http.DefaultTransport // the template for the transports of a client
	http.DefaultTransport = &http.Transport{DialContext: listener.dial}
	cfg := c.inletConfig(t)
	http.DefaultTransport = original

	res, stopped := runResult{dead: make(map[int]bool)}, make(chan string, 2)
	cfg.Budget = datapath.NewBudget(0)
	cfg.Dead = func(_ context.Context, l stream.Letter) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, n := range numbersOf(l.Record.Body) {
			res.dead[n] = true
		}
		return nil
	}
	edge := topology.Edge{From: "tap", To: "work"}
	outlet := send.NewOutlet(send.OutletConfig{Pipeline: "p", Role: "tap", Budget: cfg.Budget,
		Fail: func(_, reason string, exit int) { stopped <- fmt.Sprintf("%s (exit %d)", reason, exit) }})
	if c.isKeyed {
		owners := new(topology.Owners)
		for slot := range owners {
			owners[slot] = "n"
		}
		key := topology.Key{Kind: topology.KeyLine}
		if c.hasOneKey {
			key = topology.Key{Kind: topology.KeyHeader, Name: "k"}
		}
		outlet.Route(map[topology.Edge]topology.Route{edge: {Key: key, Owners: owners}})
	}
	outlet.Revise([]topology.Edge{edge}, "")
	inlet := receive.NewInlet(cfg)
	if runner, ok := cfg.Handler.(stream.HandlerRunner); ok {
		group.Go(func() { _ = runner.Run(ctx) })
	}
	here, there := net.Pipe()
	group.Go(func() { _ = inlet.Run(ctx) })
	group.Go(func() {
		if l, err := receive.Accept(there); err == nil {
			_ = inlet.Serve(ctx, l, "n")
		}
	})
	group.Go(func() {
		_ = outlet.Serve(ctx, here, datapath.Hello{Link: topology.Link{Pipeline: "p", Edge: edge, From: "n", To: "n"}, Generation: 1}, nil)
	})
	source := send.NewSource(send.SourceConfig{
		ID: 1, Gen: 1, Partition: "numbers", Reader: &numberReader{end: lines, perRecord: c.linesPerRecord}, Outlet: outlet, Budget: cfg.Budget,
	})
	began := time.Now()
	group.Go(func() {
		_ = source.Run(ctx, ctx)
		stopped <- ""
	})
	select {
	case res.stopped = <-stopped:
	case <-time.After(time.Hour):
		res.stopped = "it hangs"
	}
	res.took, res.endedAt = time.Since(began), time.Now()
	stop()
	outlet.Close()
	group.Wait()
	_ = server.Close()
	return res
}
