package state

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"weir/topology"
)

// shardFixture wraps a State with the nodes a, b and c, and a pipeline p whose role sum has `mode: whole`.
type shardFixture struct {
	*State
	t *testing.T
}

func sumNode(id topology.NodeID, boot uint64) topology.Node {
	return topology.Node{ID: id, Boot: boot, Roles: []string{"sum"}, Disk: true}
}

func sumPipeline(nodes int) topology.Pipeline {
	return topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "sum", Kind: topology.KindWhole, Nodes: nodes}}}
}

func newShardFixture(t *testing.T) *shardFixture {
	s, _ := applyAll(t, RaiseFeatureVersion(BaselineFeatureVersion), Create(sumPipeline(1)), Admit(sumNode("a", 1), sumNode("b", 1), sumNode("c", 1)))
	return &shardFixture{s, t}
}

// newReplicatedShard returns a fixture in which node a owns the shard and has claimed its output, and b is the backup.
func newReplicatedShard(t *testing.T) *shardFixture {
	f := newShardFixture(t)
	f.apply(Offer("p", "sum", sumNode("a", 1), false))
	f.change("place a, bind a, copy b, copied b")
	f.apply(Claims("p", Claim{Role: "sum", Partition: "shard-0", Holder: "a", Boot: 1, Gen: 7}))
	return f
}

func (f *shardFixture) apply(c Command) *Entry {
	f.t.Helper()
	b, _ := json.Marshal(c)
	e, hash := &Entry{Index: f.Index + 1, Term: 3, Command: b}, hashJSON(f.State)
	next, rejection, err := Next(f.State, e)
	if rejection != nil || err != nil || hashJSON(f.State) != hash {
		f.t.Fatalf("%s is refused (%v), fails (%v), or changes the State before it", b, rejection, err)
	}
	f.State = next
	return e
}

// change applies a list of shard changes such as "copy b, drop b", and returns the last log entry.
func (f *shardFixture) change(changes string) (e *Entry) {
	for change := range strings.SplitSeq(changes, ", ") {
		kind, id, _ := strings.Cut(change, " ")
		e = f.apply(Regroup("p", "sum", ShardChange{Kind: ShardChangeKind(kind), Epoch: f.shard().Epoch, Replica: Replica{topology.NodeID(id), 5}}))
	}
	return e
}

func (f *shardFixture) shard() Shard { return f.Pipelines[0].Shards[0] }

func TestRegroup(t *testing.T) {
	for changes, want := range map[string]string{ // owner/backup/candidate
		"swap b":                   "b/a/",
		"lost a":                   "b//",
		"lost b":                   "a//",
		"drop a":                   "a/b/",
		"place c":                  "a/b/",
		"bind c":                   "a/b/",
		"copy a, copy b":           "a/b/",
		"copied c":                 "a/b/",
		"copy c, swap c":           "a/b/c",
		"copy c, copied c":         "a/c/",
		"copy c, drop c, copied c": "a/b/",
		"drop b, swap b":           "a//",
		"drop b, copy c, lost a":   "a//c failed",
	} {
		f := newReplicatedShard(t)
		f.change(changes)
		p, sh := f.Pipelines[0], f.shard()
		got := fmt.Sprintf("%s/%s/%s", sh.Owner.Node, sh.Backup.Node, sh.Candidate)
		if !f.Resumes(p) {
			got += " failed"
		}
		if got != want || p.Claims[0].Holder != sh.Owner.Node || p.OwnersOf("sum", f.Roster)[200] != sh.Owner.Node {
			t.Errorf("%s: got %s with the claim on %s, want %s", changes, got, p.Claims[0].Holder, want)
		}
	}
}

func TestOldOwnerIsFenced(t *testing.T) {
	f := newReplicatedShard(t)
	old, claim := f.shard(), f.Pipelines[0].Claims[0]
	cp := Checkpoint{Pipeline: "p", Role: "sum", Partition: "shard-0", Claim: claim.Number, Gen: 7, Next: 4, Position: []byte("x")}
	observer := f.State // a non-voting node, which does not receive the checkpoint
	f.apply(Checkpoints(cp))
	observer, _, _ = Next(observer, f.change("swap b"))
	cp.Next, cp.Done = 9, true
	f.apply(Checkpoints(cp))
	claim.Number = f.Pipelines[0].Claims[0].Number
	f.apply(Claims("p", claim))
	f.apply(Regroup("p", "sum", ShardChange{Kind: ShardLost, Epoch: old.Epoch, Replica: old.Backup}))
	for _, s := range []*State{f.State, observer} {
		if c := s.Pipelines[0].Claims[0]; c.Holder != "b" || c.Gen != 7 || c.Next != 4 || c.Done {
			t.Errorf("the claim is %+v", c)
		}
	}
}

func TestSpooledRoleGetsNoShards(t *testing.T) {
	offer, claim := Offer("p", "sum", sumNode("a", 1), false), Claims("p", Claim{Role: "sum", Partition: "b:result", Holder: "b"})
	for spooled, order := range map[bool][]Command{true: {claim, offer}, false: {offer, claim}} {
		f := newShardFixture(t)
		f.apply(order[0])
		f.apply(order[1])
		if p := f.Pipelines[0]; p.Spooled("sum") != spooled || len(p.Shards)+len(p.Claims) != 1 {
			t.Errorf("%s first: shards %v, claims %v", order[0].Kind, p.Shards, p.Claims)
		}
	}
}

func TestShardsOutliveTheirNodes(t *testing.T) {
	f := newReplicatedShard(t)
	before := f.shard()
	f.apply(Fail("p", "bad", 1))
	f.apply(Apply(sumPipeline(1), 1))
	f.apply(Evict(true, "a", "b", "c"))
	if f.shard() != before || len(f.Pipelines[0].Hosts) > 0 {
		t.Errorf("the pipeline is %+v", f.Pipelines[0])
	}
	if _, err := f.Revise(sumPipeline(2)); err == nil {
		t.Error("the keys may be divided anew")
	}
	if s, warnings := Restored(f.State, 1); len(s.Pipelines[0].Shards) > 0 || len(warnings) != 1 {
		t.Errorf("a restore has %v, and says %q", s.Pipelines[0].Shards, warnings)
	}
	f.change("lost a, lost b")
	f.apply(Apply(sumPipeline(2), 2))
	if p := f.Pipelines[0]; len(p.Shards)+len(p.Claims) > 0 {
		t.Errorf("a pipeline without its state does not start over: %+v", p)
	}
}
