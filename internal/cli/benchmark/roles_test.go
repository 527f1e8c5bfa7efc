package benchmark

import (
	"context"
	"errors"
	"testing"
	"time"

	"go.uber.org/goleak"

	"weir/internal/tier"
	"weir/node"
	"weir/topology"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// The tap counts the records that reach the sink and are acked. The sink measures the latency only of records that
// carry a timestamp.
func TestTapCountsAckedRecordsAndSinkTimesThem(t *testing.T) {
	tier.In(t, tier.E2E)
	tap, sink := newLoadTap(generateCorpus(DataRandom, 100), 100), new(latencySink)
	graph, err := topology.Parse("tap -> copy -> sink")
	if err != nil {
		t.Fatal(err)
	}
	ctx, kill := context.WithCancelCause(t.Context())
	n, err := node.New(node.Config{
		Listen: "127.0.0.1:0",
		Roles:  []node.Role{{Name: "tap", Tap: tap}, {Name: "copy", Handler: copyHandler()}, {Name: "sink", Sink: sink}},
		Pipelines: []topology.Pipeline{{Name: "bench", Version: 1, Graph: graph, Roles: []topology.Role{
			{Name: "copy", Kind: topology.KindGo}, {Name: "sink", Kind: topology.KindSink}, {Name: "tap", Kind: topology.KindTap},
		}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- n.Run(ctx) }()
	defer func() {
		kill(node.ErrKilled)
		if err := <-done; err != nil {
			t.Error(err)
		}
	}()
	runCtx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	if _, _, err := tap.Run(runCtx, 0, 0); err != nil { // Wait until the links are up.
		t.Fatal(err)
	}
	startedAt := time.Now()
	fullLoadRecords, elapsed, err := tap.Run(runCtx, time.Second, 0)
	if err != nil || fullLoadRecords < 100 || elapsed < time.Second {
		t.Fatalf("%d records in %s, %v", fullLoadRecords, elapsed, err)
	}
	if lags := sink.Lags(); len(lags) != 0 {
		t.Errorf("%d records of full load were timed", len(lags))
	}
	lightLoadRecords, elapsed, err := tap.Run(runCtx, 2*time.Second, 10*time.Millisecond)
	if err != nil || lightLoadRecords < 2 || lightLoadRecords > uint64(elapsed/(10*time.Millisecond))+2 {
		t.Errorf("%d records of one per 10 ms in %v, %v", lightLoadRecords, elapsed, err)
	}
	lags := sink.Lags()
	if uint64(len(lags)) != lightLoadRecords {
		t.Errorf("%d of %d records were timed", len(lags), lightLoadRecords)
	}
	for _, lag := range lags {
		if lag <= 0 || lag > time.Since(startedAt) {
			t.Errorf("a record took %s", lag)
		}
	}
	if lags := sink.Lags(); len(lags) != 0 {
		t.Error("latencies were given twice")
	}
	cancel()
	if _, _, err := tap.Run(runCtx, time.Second, 0); !errors.Is(err, context.Canceled) {
		t.Errorf("Run with a context that is over: %v", err)
	}
}

// If the tap repeated one body, compression would make the measured throughput meaningless.
func TestTapVariesRecordBodies(t *testing.T) {
	random := newLoadTap(generateCorpus(DataRandom, 1<<10), 1<<10)
	for tap, want := range map[*loadTap]int{random: 1000, newLoadTap([]byte("aabbccd"), 2): 3} {
		r, bodies := &tapReader{loadTap: tap, running: true}, make(map[string]bool)
		for range 1000 {
			out, _, err := r.Next(t.Context())
			if err != nil || len(out.Body) != tap.recordBytes {
				t.Fatalf("a body of %d bytes, %v", len(out.Body), err)
			}
			bodies[string(out.Body)] = true
		}
		if len(bodies) != want {
			t.Errorf("%d different bodies, want %d", len(bodies), want)
		}
	}
}

func TestRawStreamsReportThroughput(t *testing.T) {
	raw, err := listenRaw()
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- raw.Run(ctx) }()
	for range 2 { // The server must accept a second stream after the first.
		for addr, measure := range map[string]func(context.Context, string, time.Duration) (float64, error){
			raw.QUIC(): measureQUIC, raw.TLS(): measureTLS,
		} {
			rate, err := measure(ctx, addr, 20*time.Millisecond)
			for tries := 1; err == nil && rate < 1e6 && tries < 50; tries++ { // A busy machine may not schedule the test within 20 ms.
				rate, err = measure(ctx, addr, 20*time.Millisecond)
			}
			if err != nil || rate < 1e6 {
				t.Errorf("%s: %.0f bytes a second, %v", addr, rate, err)
			}
		}
	}
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
	for _, measure := range []func(context.Context, string, time.Duration) (float64, error){measureQUIC, measureTLS} {
		if _, err := measure(ctx, raw.TLS(), time.Second); err == nil {
			t.Error("poured to nobody")
		}
	}
}
