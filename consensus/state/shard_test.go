package state

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"weir/topology"
)

// shardLog is a log with the nodes a, b and c, and a pipeline p with a whole role sum.
type shardLog struct {
	*State
	t *testing.T
}

func sumNode(id topology.NodeID, boot uint64) topology.Node {
	return topology.Node{ID: id, Boot: boot, Roles: []string{"sum"}, Disk: true}
}

func sumPipeline(nodes int) topology.Pipeline {
	return topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "sum", Kind: topology.KindWhole, Nodes: nodes}}}
}

func newShardLog(t *testing.T) *shardLog {
	s, _ := applied(t, Raise(RulesNow), Create(sumPipeline(1)), Admit(sumNode("a", 1), sumNode("b", 1), sumNode("c", 1)))
	return &shardLog{s, t}
}

// copied returns a log in which a owns the shard and has claimed it, and b is its backup.
func copied(t *testing.T) *shardLog {
	l := newShardLog(t)
	l.apply(Offer("p", "sum", sumNode("a", 1), false))
	l.change("place a, bind a, copy b, copied b")
	l.apply(Claims("p", Claim{Role: "sum", Partition: "shard-0", Holder: "a", Boot: 1, Gen: 7}))
	return l
}

func (l *shardLog) apply(c Command) *Entry {
	l.t.Helper()
	b, _ := json.Marshal(c)
	e, hash := &Entry{Index: l.Index + 1, Term: 3, Command: b}, hashOf(l.State)
	next, refused, err := Next(l.State, e)
	if refused != nil || err != nil || hashOf(l.State) != hash {
		l.t.Fatalf("%s is refused (%v), fails (%v), or changes the State before it", b, refused, err)
	}
	l.State = next
	return e
}

// change applies changes such as "copy b, drop b", and returns the last entry.
func (l *shardLog) change(changes string) (e *Entry) {
	for change := range strings.SplitSeq(changes, ", ") {
		kind, id, _ := strings.Cut(change, " ")
		e = l.apply(Regroup("p", "sum", ShardChange{Kind: ShardChangeKind(kind), Epoch: l.shard().Epoch, Replica: Replica{topology.NodeID(id), 5}}))
	}
	return e
}

func (l *shardLog) shard() Shard { return l.Pipelines[0].Shards[0] }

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
		l := copied(t)
		l.change(changes)
		p, sh := l.Pipelines[0], l.shard()
		got := fmt.Sprintf("%s/%s/%s", sh.Owner.Node, sh.Backup.Node, sh.Candidate)
		if !l.GoesOn(p) {
			got += " failed"
		}
		if got != want || p.Claims[0].Holder != sh.Owner.Node || p.OwnersOf("sum", l.Roster)[200] != sh.Owner.Node {
			t.Errorf("%s: got %s with the claim on %s, want %s", changes, got, p.Claims[0].Holder, want)
		}
	}
}

func TestOldOwnerIsFenced(t *testing.T) {
	l := copied(t)
	old, claim := l.shard(), l.Pipelines[0].Claims[0]
	mark := Checkpoint{Pipeline: "p", Role: "sum", Partition: "shard-0", Claim: claim.Number, Gen: 7, Next: 4, Position: []byte("x")}
	watcher := l.State // It gets no checkpoints.
	l.apply(Checkpoints(mark))
	watcher, _, _ = Next(watcher, l.change("swap b"))
	mark.Next, mark.Done = 9, true
	l.apply(Checkpoints(mark))
	claim.Number = l.Pipelines[0].Claims[0].Number
	l.apply(Claims("p", claim))
	l.apply(Regroup("p", "sum", ShardChange{Kind: ShardLost, Epoch: old.Epoch, Replica: old.Backup}))
	for _, s := range []*State{l.State, watcher} {
		if c := s.Pipelines[0].Claims[0]; c.Holder != "b" || c.Gen != 7 || c.Next != 4 || c.Done {
			t.Errorf("the claim is %+v", c)
		}
	}
}

func TestSpooledRoleGetsNoShards(t *testing.T) {
	offer, claim := Offer("p", "sum", sumNode("a", 1), false), Claims("p", Claim{Role: "sum", Partition: "b:result", Holder: "b"})
	for spooled, order := range map[bool][]Command{true: {claim, offer}, false: {offer, claim}} {
		l := newShardLog(t)
		l.apply(order[0])
		l.apply(order[1])
		if p := l.Pipelines[0]; p.Spooled("sum") != spooled || len(p.Shards)+len(p.Claims) != 1 {
			t.Errorf("%s first: shards %v, claims %v", order[0].Kind, p.Shards, p.Claims)
		}
	}
}

func TestShardsOutliveTheirNodes(t *testing.T) {
	l := copied(t)
	before := l.shard()
	l.apply(Fail("p", "bad", 1))
	l.apply(Apply(sumPipeline(1), 1))
	l.apply(Evict(true, "a", "b", "c"))
	if l.shard() != before || len(l.Pipelines[0].Hosts) > 0 {
		t.Errorf("the pipeline is %+v", l.Pipelines[0])
	}
	if _, err := l.Revise(sumPipeline(2)); err == nil {
		t.Error("the keys may be divided anew")
	}
	if s, notes := Restored(l.State, 1); len(s.Pipelines[0].Shards) > 0 || len(notes) != 1 {
		t.Errorf("a restore has %v, and says %q", s.Pipelines[0].Shards, notes)
	}
	l.change("lost a, lost b")
	l.apply(Apply(sumPipeline(2), 2))
	if p := l.Pipelines[0]; len(p.Shards)+len(p.Claims) > 0 {
		t.Errorf("a pipeline without its state does not start over: %+v", p)
	}
}
