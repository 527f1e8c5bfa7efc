package state

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/topology"
)

// applyWithTaps returns a command that creates the pipeline p, in which the given taps feed the sink z.
func applyWithTaps(roles ...string) Command {
	p := topology.Pipeline{Name: "p", Version: 1}
	for _, r := range roles {
		p.Roles = append(p.Roles, topology.Role{Name: r, Kind: topology.KindTap})
		p.Graph.Edges = append(p.Graph.Edges, topology.Edge{From: r, To: "z"})
	}
	p.Roles = append(p.Roles, topology.Role{Name: "z", Kind: topology.KindSink})
	return Apply(p, 0)
}

func claimsCmd(cs ...Claim) Command { return Claims("p", cs...) }

// checkpointAt returns a checkpoint for partition x of tap a.
func checkpointAt(claim, gen, next uint64, position string) Checkpoint {
	return Checkpoint{Pipeline: "p", Role: "a", Partition: "x", Claim: claim, Gen: gen, Next: next, Position: []byte(position)}
}

func beginCmd(claim, gen uint64, position string) Command {
	return Begin("p", Claim{Role: "a", Partition: "x", Number: claim, Gen: gen, Position: []byte(position)})
}

func resetCmd(claim, gen uint64) Command {
	return Reset("p", Claim{Role: "a", Partition: "x", Number: claim, Gen: 7}, gen)
}

// TestClaims runs sequences of claim commands. The first entry has index 10, so a claim in the second has number 11.
func TestClaims(t *testing.T) {
	first := claimsCmd(Claim{Role: "a", Partition: "x", Holder: "n1", Boot: 1, Gen: 7})
	second := claimsCmd(Claim{Role: "a", Partition: "x", Number: 11, Holder: "n2", Boot: 3, Gen: 8})
	shared := Claim{Role: "b", Partition: "y", Gen: 1, Shared: true}
	allOf := func(partition string) Claim { return Claim{Role: "b", Partition: partition, Gen: 1, All: true} }
	done := checkpointAt(11, 7, 0, "")
	done.Done = true
	tooMany := make([]Claim, maxClaims+1)
	for i := range tooMany {
		tooMany[i] = Claim{Role: "a", Partition: fmt.Sprintf("%04d", i)}
	}
	withoutTapA := topology.Pipeline{Name: "p", Graph: topology.Graph{Edges: []topology.Edge{{From: "b", To: "z"}}},
		Roles: []topology.Role{{Name: "b", Kind: topology.KindTap}, {Name: "z", Kind: topology.KindSink}}}
	for _, tt := range []struct {
		name          string
		cmds          []Command
		wantRejection string
		want          string // role/partition holder:boot number<before gen next position
	}{
		{"a partition nobody had", []Command{first}, "", "a/x n1:1 11<0 7 0"},
		{"the second try changes nothing", []Command{first, first}, "", "a/x n1:1 11<0 7 0"},
		{"another holder, the same generation", []Command{first, second}, "", "a/x n2:3 12<11 7 0"},
		{"who comes late with the old number", []Command{first, second, second}, "", "a/x n2:3 12<11 7 0"},
		{"one that is not there any more", []Command{second}, "", ""},
		{"an old number and a new partition in one command",
			[]Command{first, claimsCmd(Claim{Role: "a", Partition: "x", Number: 9, Holder: "n3"}, shared)},
			"", "a/x n1:1 11<0 7 0; b/y shared :0 12<0 1 0"},
		{"the leader assigns a shared partition",
			[]Command{claimsCmd(shared), claimsCmd(Claim{Role: "b", Partition: "y", Number: 11, Holder: "n1", Boot: 1})},
			"", "b/y shared n1:1 12<0 1 0"},
		{"all partitions", []Command{claimsCmd(allOf("y"), allOf("z"))}, "", "b/y :0 11<0 1 0; b/z :0 11<0 1 0"},
		{"all partitions, after another node saw others", []Command{claimsCmd(Claim{Role: "b", Partition: "x", Gen: 1}), claimsCmd(allOf("y"))},
			"", "b/x :0 11<0 1 0"},
		{"nobody is no holder", []Command{first, claimsCmd(Claim{Role: "a", Partition: "x", Number: 11})}, "", "a/x n1:1 11<0 7 0"},
		{"of a role that is no tap", []Command{claimsCmd(Claim{Role: "z", Partition: "x"})}, "pipeline p has no tap z", ""},
		{"of another pipeline", []Command{Claims("q", Claim{Role: "a"})}, "the cluster runs none of that name", ""},
		{"too many", []Command{claimsCmd(tooMany[:maxClaims]...), claimsCmd(tooMany[maxClaims])},
			"4096 partitions, the most that are remembered", "many"},

		{"a mark", []Command{first, Checkpoints(checkpointAt(11, 7, 5, "five"))}, "", "a/x n1:1 11<0 7 5 five"},
		{"never falls", []Command{first, Checkpoints(checkpointAt(11, 7, 5, "five")), Checkpoints(checkpointAt(11, 7, 4, "four"))},
			"", "a/x n1:1 11<0 7 5 five"},
		{"of the claim before", []Command{first, second, Checkpoints(checkpointAt(11, 7, 5, "five"))}, "", "a/x n2:3 12<11 7 0"},
		{"of another generation", []Command{first, Checkpoints(checkpointAt(11, 8, 5, "five"))}, "", "a/x n1:1 11<0 7 0"},
		{"of what is not there", []Command{Checkpoints(checkpointAt(11, 7, 5, "five"))}, "", ""},
		{"one refused, one not", []Command{first, Checkpoints(checkpointAt(9, 7, 9, ""), checkpointAt(11, 7, 5, "five"))}, "", "a/x n1:1 11<0 7 5 five"},
		{"stays with another holder", []Command{first, Checkpoints(checkpointAt(11, 7, 5, "five")), second}, "", "a/x n2:3 13<11 7 5 five"},
		{"done", []Command{first, Checkpoints(checkpointAt(11, 7, 5, "five")), Checkpoints(done)}, "", "a/x n1:1 11<0 7 5 five done"},
		{"begun", []Command{first, beginCmd(11, 7, "one")}, "", "a/x n1:1 11<0 7 0 one"},
		{"begun twice", []Command{first, beginCmd(11, 7, "one"), beginCmd(11, 7, "uno")}, "", "a/x n1:1 11<0 7 0 one"},
		{"begun by the holder before", []Command{first, second, beginCmd(11, 7, "one")}, "another claim or generation", "a/x n2:3 12<11 7 0"},
		{"begun in another generation", []Command{first, beginCmd(11, 8, "one")}, "another claim or generation", "a/x n1:1 11<0 7 0"},
		{"begun stays with another holder", []Command{first, beginCmd(11, 7, "one"), second}, "", "a/x n2:3 13<11 7 0 one"},
		{"begun after a mark", []Command{first, Checkpoints(checkpointAt(11, 7, 5, "five")), beginCmd(11, 7, "one")}, "", "a/x n1:1 11<0 7 5 five"},
		{"a mark once begun", []Command{first, beginCmd(11, 7, "one"), Checkpoints(checkpointAt(11, 7, 5, "five"))}, "", "a/x n1:1 11<0 7 5 five"},
		{"reset after it has begun", []Command{first, beginCmd(11, 7, "one"), resetCmd(11, 9)}, "", "a/x n1:1 11<0 9 0"},
		{"reset", []Command{first, Checkpoints(checkpointAt(11, 7, 5, "five")), resetCmd(11, 9)}, "", "a/x n1:1 11<0 9 0"},
		{"reset by the holder before", []Command{first, second, resetCmd(11, 9)}, "another claim or generation", "a/x n2:3 12<11 7 0"},
		{"reset twice", []Command{first, resetCmd(11, 9), resetCmd(11, 10)}, "another claim or generation", "a/x n1:1 11<0 9 0"},

		{"a failed pipeline has nothing to claim", []Command{Fail("p", "why", 1), first}, "the cluster runs none of that name", ""},
		{"applied again it begins anew", []Command{first, Fail("p", "why", 1), applyWithTaps("a", "b")}, "", ""},
		{"a tap that is gone", []Command{first, Apply(withoutTapA, 1)}, "", ""},
		{"a tap that is going keeps what it has", []Command{first, Admit(testNode(1, "a")), Apply(withoutTapA, 1)}, "", "a/x n1:1 11<0 7 0"},
		{"until it has gone", []Command{first, Admit(testNode(1, "a")), Apply(withoutTapA, 1), Settle("p", 2)}, "", ""},
	} {
		if strings.HasPrefix(tt.name, "applied again") {
			tt.cmds[2].At = 1
		}
		s, rejection := applyAll(t, append([]Command{applyWithTaps("a", "b")}, tt.cmds...)...)
		if !matchesRejection(rejection, tt.wantRejection) {
			t.Errorf("%s: refused: %v, want %q", tt.name, rejection, tt.wantRejection)
		}
		if got := formatClaims(s); got != tt.want && tt.want != "many" {
			t.Errorf("%s:\n got %s\nwant %s", tt.name, got, tt.want)
		}
	}
}

func formatClaims(s *State) string {
	var all []string
	for _, c := range s.Pipelines[0].Claims {
		text := c.Role + "/" + c.Partition
		if c.Shared {
			text += " shared"
		}
		text += fmt.Sprintf(" %s:%d %d<%d %d %d %s", c.Holder, c.Boot, c.Number, c.PreviousNumber, c.Gen, c.Next, c.Position)
		text = strings.TrimSpace(text)
		if c.Done {
			text += " done"
		}
		all = append(all, text)
	}
	return strings.Join(all, "; ")
}

// A State whose positions are at their total limit still fits into one consensus message.
func TestPositionsAreBounded(t *testing.T) {
	tier.Slow(t)
	const positionBytes = 4 << 10
	cmds := []Command{applyWithTaps("a")}
	for k := range 2*maxTotalPositionBytes/positionBytes/CheckpointsMax + 1 { // about twice as many positions as fit
		var claims []Claim
		var checkpoints []Checkpoint
		for i := range CheckpointsMax {
			name := fmt.Sprintf("%d-%d", k, i)
			claims = append(claims, Claim{Role: "a", Partition: name, Holder: "n1", Gen: 1})
			cp := checkpointAt(uint64(10+len(cmds)), 1, 1, strings.Repeat("p", positionBytes))
			cp.Partition = name
			checkpoints = append(checkpoints, cp)
		}
		cmds = append(cmds, claimsCmd(claims...), Checkpoints(checkpoints...))
	}
	s, rejection := applyAll(t, cmds...)
	total := 0
	for _, c := range s.Pipelines[0].Claims {
		total += len(c.Position)
	}
	b, err := json.Marshal(s)
	if err != nil || rejection != nil {
		t.Fatal(err, rejection)
	}
	if total != maxTotalPositionBytes || len(b) > maxFrameBytes {
		t.Errorf("positions hold %d bytes of %d, the state %d of %d", total, maxTotalPositionBytes, len(b), maxFrameBytes)
	}
}

func TestCheckpointsDoNotChangeTheOldState(t *testing.T) {
	s, _ := applyAll(t, applyWithTaps("a"), claimsCmd(Claim{Role: "a", Partition: "x", Holder: "n1", Gen: 7}))
	for i, c := range []Command{
		Checkpoints(checkpointAt(11, 7, 5, "five")), claimsCmd(Claim{Role: "a", Partition: "x", Number: 11, Holder: "n2"}),
		Reset("p", Claim{Role: "a", Partition: "x", Number: 13, Gen: 7}, 9),
	} {
		before, _ := json.Marshal(s)
		b, _ := json.Marshal(c)
		next, rejection, err := Next(s, &Entry{Index: uint64(12 + i), Command: b})
		if err != nil || rejection != nil {
			t.Fatal(err, rejection)
		}
		if after, _ := json.Marshal(s); !bytes.Equal(before, after) {
			t.Errorf("%s changed %s to %s", b, before, after)
		}
		s = next
	}
}

// A State that an older release stored has no claims field, and accepts new claims.
func TestClaimOnStateFromOlderRelease(t *testing.T) {
	const old = `{"version":1,"index":40,"epoch":3,"log_id":7,"leader":"n1","term":2,"elections":1,"pipelines":[{"name":"p","version":1,
		"graph":{"edges":[{"from":"a","to":"z"}]},"roles":[{"name":"a","kind":"tap"},{"name":"z","kind":"sink"}],
		"opened":[{"file":1,"by":2}]}],
		"roster":[],"voters":["n1"],"servers":["n1/x"],"config_index":1}`
	var s State
	if err := json.Unmarshal([]byte(old), &s); err != nil {
		t.Fatal(err)
	}
	b, err := json.Marshal(claimsCmd(Claim{Role: "a", Partition: "x", Holder: "n1", Boot: 1, Gen: 7}))
	if err != nil {
		t.Fatal(err)
	}
	next, rejection, err := Next(&s, &Entry{Index: 41, Command: b})
	if err != nil || rejection != nil {
		t.Fatal(err, rejection)
	}
	if got := formatClaims(next); got != "a/x n1:1 41<0 7 0" || len(next.Pipelines[0].Opened) != 1 {
		t.Errorf("%s, opened %v", got, next.Pipelines[0].Opened)
	}
}
