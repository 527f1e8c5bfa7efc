package admit

import (
	"testing"
	"time"

	"weir/stream"
	"weir/topology"
)

func pipelineOf(t *testing.T, graph string) topology.Pipeline {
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

func slow(role string, busy, free, queued int) Load {
	o := stream.Occupancy{Busy: busy, Free: free, Handled: 1, Service: time.Second}
	return Load{Role: role, Occupancy: o, Queued: map[string]int{role: queued}}
}

func quick(role string, busy, free int) Load {
	l := slow(role, busy, free, 0)
	l.Service = 10 * time.Microsecond
	return l
}

func TestOneLook(t *testing.T) {
	for _, c := range []struct {
		name, graph  string
		flying, want int
		loads        []Load
	}{
		{"no node", "in -> w -> out", 0, 1, nil},
		{"only a sink", "in -> out", 0, sinkRecords, nil},
		{"two nodes", "in -> w -> out", 0, 5, []Load{slow("w", 0, 2, 0), slow("w", 0, 3, 0), slow("unknown", 0, 9, 0)}},
		{"queued", "in -> w -> out", 30, 2, []Load{slow("w", 2, 0, 28)}},
		{"in backoff", "in -> w -> out", 30, 32, []Load{slow("w", 0, 2, 0)}},
		{"behind their key", "in -> keyed -> out", 30, 31, []Load{slow("keyed", 1, 1, 29)}},
		{"keys enough", "in -> keyed -> out", 30, 2, []Load{slow("keyed", 2, 0, 28)}},
		{"quick first", "in -> a -> w -> out", 2, 2, []Load{quick("a", 1, 49), slow("w", 1, 1, 0)}},
		{"narrow first", "in -> a -> w -> out", 0, 200, []Load{quick("a", 0, 2), slow("w", 0, 200, 0)}},
		{"quick last", "in -> w -> a -> out", 0, 50, []Load{slow("w", 0, 50, 0), quick("a", 0, 1)}},
		{"both slow", "in -> a -> w -> out", 2, 4, []Load{slow("a", 0, 2, 0), slow("w", 2, 0, 0)}},
		{"copies", "in -> a, w -> out", 0, 2, []Load{slow("a", 0, 9, 0), slow("w", 0, 2, 0)}},
		{"split", "in -> split -> a, w -> out", 0, 11, []Load{quick("split", 0, 50), slow("a", 0, 9, 0), slow("w", 0, 2, 0)}},
		{"full branch", "in -> a -> w -> out; a.x -> b -> out", 9, 11, []Load{quick("a", 6, 44), slow("b", 1, 0, 2), slow("w", 0, 2, 0)}},
		{"port dead", "in -> a -> w -> out; a.dead -> out", 0, 2, []Load{quick("a", 0, 50), slow("w", 0, 2, 0)}},
	} {
		got, _ := new(Sizer).Next(Sample{At: time.Unix(1, 0), Pipeline: pipelineOf(t, c.graph), Loads: c.loads, Flying: c.flying})
		if got != c.want {
			t.Errorf("%s: the limit is %d, want %d", c.name, got, c.want)
		}
	}
}

func TestSeriesOfLooks(t *testing.T) {
	var s Sizer
	l := Sample{At: time.Unix(1, 0), Pipeline: pipelineOf(t, "in -> w -> out"), Ahead: 50 * time.Millisecond, Waiting: true}
	for _, c := range []struct {
		name                string
		load                Load
		flying, ended, want int
	}{
		{"idle", quick("w", 0, 2), 0, 0, 2},
		{"10,000 a second", quick("w", 2, 0), 2, 1000, 502},
		{"one is slow", slow("w", 2, 0, 500), 502, 1000, 502},
		{"jobs turn slow", slow("w", 2, 0, 500), 502, 1000, 2},
		{"an end is committed", slow("w", 1, 1, 0), 2, 0, 2},
		{"the next has started", slow("w", 2, 0, 0), 2, 1, 2},
		{"both fail", slow("w", 0, 2, 0), 2, 0, 2},
		{"they stay away", slow("w", 0, 2, 0), 2, 0, 4},
		{"the next fail too", slow("w", 0, 2, 0), 4, 0, 4},
		{"it doubles", slow("w", 0, 2, 0), 4, 0, 8},
	} {
		l.At = l.At.Add(rateOver)
		l.Ended += uint64(c.ended)
		l.Loads, l.Flying = []Load{c.load}, c.flying
		if got, _ := s.Next(l); got != c.want {
			t.Errorf("%s: the limit is %d, want %d", c.name, got, c.want)
		}
	}
}
