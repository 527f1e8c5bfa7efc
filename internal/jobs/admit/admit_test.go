package admit

import (
	"encoding/json"
	"testing"
	"time"

	"weir/stream/datapath"
	"weir/topology"
)

// parsePipeline builds a pipeline from a graph. The role names in, out, split and keyed select special behavior.
func parsePipeline(t *testing.T, graph string) topology.Pipeline {
	g, err := topology.Parse(graph)
	if err != nil {
		t.Fatal(err)
	}
	p := topology.Pipeline{Graph: g}
	for _, name := range g.Roles() {
		r := topology.Role{Name: name, Kind: topology.KindGo}
		switch name {
		case "in":
			r.Kind, r.Jobs = topology.KindTap, new(topology.Jobs)
		case "out":
			r.Kind = topology.KindSink
		case "split":
			r.Send = topology.SendSplit
		case "keyed":
			p.Keys = append(p.Keys, topology.EdgeKey{Edge: g.In(name)[0]})
		}
		p.Roles = append(p.Roles, r)
	}
	return p
}

// slowLoad returns the load of a role that takes one second per record.
func slowLoad(role string, busy, free, queued int) Load {
	o := datapath.Occupancy{Busy: busy, Free: free, Handled: 1, Service: time.Second}
	return Load{Role: role, Occupancy: o, Queued: map[string]int{role: queued}}
}

// fastLoad returns the load of a role that takes 10 microseconds per record.
func fastLoad(role string, busy, free int) Load {
	l := slowLoad(role, busy, free, 0)
	l.Service = 10 * time.Microsecond
	return l
}

func TestLimitFromOneSample(t *testing.T) {
	for _, c := range []struct {
		name, graph    string
		inFlight, want int
		loads          []Load
	}{
		{"no node", "in -> w -> out", 0, 1, nil},
		{"only a sink", "in -> out", 0, sinkBatchRecords, nil},
		{"two nodes", "in -> w -> out", 0, 5, []Load{slowLoad("w", 0, 2, 0), slowLoad("w", 0, 3, 0), slowLoad("unknown", 0, 9, 0)}},
		{"queued", "in -> w -> out", 30, 2, []Load{slowLoad("w", 2, 0, 28)}},
		{"in backoff", "in -> w -> out", 30, 32, []Load{slowLoad("w", 0, 2, 0)}},
		{"behind their key", "in -> keyed -> out", 30, 31, []Load{slowLoad("keyed", 1, 1, 29)}},
		{"keys enough", "in -> keyed -> out", 30, 2, []Load{slowLoad("keyed", 2, 0, 28)}},
		{"quick first", "in -> a -> w -> out", 2, 2, []Load{fastLoad("a", 1, 49), slowLoad("w", 1, 1, 0)}},
		{"narrow first", "in -> a -> w -> out", 0, 200, []Load{fastLoad("a", 0, 2), slowLoad("w", 0, 200, 0)}},
		{"quick last", "in -> w -> a -> out", 0, 50, []Load{slowLoad("w", 0, 50, 0), fastLoad("a", 0, 1)}},
		{"both slow", "in -> a -> w -> out", 2, 4, []Load{slowLoad("a", 0, 2, 0), slowLoad("w", 2, 0, 0)}},
		{"copies", "in -> a, w -> out", 0, 2, []Load{slowLoad("a", 0, 9, 0), slowLoad("w", 0, 2, 0)}},
		{"split", "in -> split -> a, w -> out", 0, 11, []Load{fastLoad("split", 0, 50), slowLoad("a", 0, 9, 0), slowLoad("w", 0, 2, 0)}},
		{"full branch", "in -> a -> w -> out; a.x -> b -> out", 9, 11, []Load{fastLoad("a", 6, 44), slowLoad("b", 1, 0, 2), slowLoad("w", 0, 2, 0)}},
		{"port dead", "in -> a -> w -> out; a.dead -> out", 0, 2, []Load{fastLoad("a", 0, 50), slowLoad("w", 0, 2, 0)}},
	} {
		got, _ := new(Sizer).Next(Sample{At: time.Unix(1, 0), Pipeline: parsePipeline(t, c.graph), Loads: c.loads, Flying: c.inFlight})
		if got != c.want {
			t.Errorf("%s: the limit is %d, want %d", c.name, got, c.want)
		}
	}
}

func TestLimitOverSeriesOfSamples(t *testing.T) {
	var s Sizer
	sample := Sample{At: time.Unix(1, 0), Pipeline: parsePipeline(t, "in -> w -> out"), Ahead: 50 * time.Millisecond, Waiting: true}
	for _, c := range []struct {
		name                  string
		load                  Load
		inFlight, ended, want int
	}{
		{"idle", fastLoad("w", 0, 2), 0, 0, 2},
		{"10,000 a second", fastLoad("w", 2, 0), 2, 1000, 502},
		{"one is slow", slowLoad("w", 2, 0, 500), 502, 1000, 502},
		{"jobs turn slow", slowLoad("w", 2, 0, 500), 502, 1000, 2},
		{"an end is committed", slowLoad("w", 1, 1, 0), 2, 0, 2},
		{"the next has started", slowLoad("w", 2, 0, 0), 2, 1, 2},
		{"both fail", slowLoad("w", 0, 2, 0), 2, 0, 2},
		{"they stay away", slowLoad("w", 0, 2, 0), 2, 0, 4},
		{"the next fail too", slowLoad("w", 0, 2, 0), 4, 0, 4},
		{"it doubles", slowLoad("w", 0, 2, 0), 4, 0, 8},
	} {
		sample.At = sample.At.Add(minRateInterval)
		sample.Ended += uint64(c.ended)
		sample.Loads, sample.Flying = []Load{c.load}, c.inFlight
		if got, _ := s.Next(sample); got != c.want {
			t.Errorf("%s: the limit is %d, want %d", c.name, got, c.want)
		}
	}
}

// A node must understand the loads of the previous release, which has these keys.
func TestLoadKeys(t *testing.T) {
	const want = `{"Role":"","Busy":0,"Free":0,"Lined":0,"Handled":0,"Service":0,"Rate":0,"Age":0,"Queued":null}`
	if got, err := json.Marshal(Load{}); err != nil || string(got) != want {
		t.Errorf("got %s and the error %v, want %s", got, err, want)
	}
}

func TestLimitAfterFanOut(t *testing.T) {
	for _, c := range []struct {
		hasFannedOut, outranks bool
		inFlight, want         int
	}{{false, true, 1, 1}, {true, false, 1, 2}, {true, false, maxJobsInTurn, maxJobsInTurn}, {true, true, maxJobsInTurn, maxJobsInTurn + 1}} {
		loads := []Load{fastLoad("a", 0, 1), slowLoad("w", 2, 0, 2000)}
		loads[0].HasFannedOut = c.hasFannedOut
		sample := Sample{Pipeline: parsePipeline(t, "in -> a -> w -> out"), Loads: loads, Flying: c.inFlight, Outranks: c.outranks}
		if got, _ := new(Sizer).Next(sample); got != c.want {
			t.Errorf("%+v: got the limit %d", c, got)
		}
	}
}
