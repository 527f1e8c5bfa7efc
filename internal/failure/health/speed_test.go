package health

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// makeSamples returns n samples of ms milliseconds each.
func makeSamples(n int, ms time.Duration, bytes, width uint64) []SpeedSample {
	return slices.Repeat([]SpeedSample{{Mean: ms * time.Millisecond, Least: ms * time.Millisecond, Bytes: bytes, Width: width}}, n)
}

func TestSlowNodeReportAndCoolDown(t *testing.T) {
	took := func(n int, ms time.Duration) []SpeedSample { return makeSamples(n, ms, 10, 1) }
	fast := [][]SpeedSample{took(20, 10)}
	steady := [][]SpeedSample{took(20, 10), took(20, 10)}
	varied := [][]SpeedSample{took(20, 10), slices.Concat(took(2, 10), took(1, 200), took(20, 10))}
	for name, c := range map[string]struct {
		own      []SpeedSample
		peers    [][]SpeedSample
		coolDown time.Duration // expected one second into the batch
		report   bool
	}{
		"alone":                    {own: took(20, 300)},
		"a quarter of the speed":   {own: took(20, 40), peers: fast},
		"30 times slower":          {own: took(10, 300), peers: fast, coolDown: 2 * time.Second, report: true},
		"too few samples":          {own: took(9, 300), peers: fast, coolDown: 2 * time.Second},
		"300 times slower, once":   {own: took(1, 3000), peers: fast, coolDown: 12 * time.Second},
		"300 times slower, twice":  {own: took(2, 3000), peers: fast, coolDown: 24 * time.Second, report: true},
		"slow, but soon done":      {own: took(10, 90), peers: fast, report: true},
		"two costly records":       {own: append(took(5, 10), took(2, 1000)...), peers: fast},
		"steady peers, once":       {own: took(1, 300), peers: steady, coolDown: 1200 * time.Millisecond},
		"steady peers, twice":      {own: took(2, 300), peers: steady, coolDown: 2 * time.Second, report: true},
		"steady peers, later":      {own: append(took(5, 10), took(5, 300)...), peers: steady, coolDown: 2 * time.Second, report: true},
		"records of unequal cost":  {own: took(9, 300), peers: varied, coolDown: 2 * time.Second},
		"fast again":               {own: append(took(10, 300), took(3, 10)...), peers: fast},
		"one peer is very fast":    {own: took(20, 300), peers: [][]SpeedSample{took(20, 10), took(20, 300)}},
		"all are slow to start":    {own: took(1, 9000), peers: [][]SpeedSample{append(took(1, 8000), took(20, 10)...)}},
		"larger blocks":            {own: makeSamples(20, 300, 300, 1), peers: fast},
		"more handlers":            {own: makeSamples(40, 100, 10, 16), peers: fast},
		"a matter of microseconds": {own: took(20, 1), peers: [][]SpeedSample{took(20, 0)}},
	} {
		var peers []*SpeedTracker
		for i, samples := range c.peers {
			peers = append(peers, new(SpeedTracker))
			for _, sample := range samples {
				peers[i].AddSample(sample, nil)
			}
		}
		var s SpeedTracker
		for _, sample := range c.own {
			s.AddSample(sample, peers)
		}
		if coolDown := s.CoolDown(time.Second); coolDown != c.coolDown || (s.Evidence() != "") != c.report {
			t.Errorf("%s: it rests for %v, with the evidence %q", name, coolDown, s.Evidence())
		}
	}
}

func TestExpensiveRecordsDoNotMarkNodeSlow(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, costly := range []float64{0.01, 0.1, 0.3, 0.5, 0.9} {
		var nodes [2]SpeedTracker
		for i := range 20_000 {
			sample := makeSamples(1, 10, 10, 1)
			if random.Float64() < costly {
				sample = makeSamples(1, 1000, 10, 1)
			}
			nodes[i%2].AddSample(sample[0], []*SpeedTracker{&nodes[1-i%2]})
			if evidence := nodes[i%2].Evidence(); evidence != "" {
				t.Fatalf("with %v of the records costly: %s", costly, evidence)
			}
		}
	}
}
