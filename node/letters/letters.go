// Package letters, which programs that use weir do not need, keeps dead letters: records that a role could not handle. A node with a data
// dir keeps its own, until it leaves. Any other node, and an ephemeral one, sends them to one that has a data dir. Every node can list,
// replay and drop the letters of the whole cluster.
//
// Write runs in the goroutine of the handler that failed. A replay starts a goroutine for each role, and a comparison of letters one for
// each other node. Both wait for them.
package letters

import (
	"context"
	"fmt"
	"hash/crc32"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/consensus"
	"weir/internal/base/groupcommit"
	"weir/internal/base/wait"
	"weir/node/dead"
	"weir/node/peers"
	"weir/node/runner"
	"weir/stream"
	"weir/topology"
)

const (
	// keepWait is how long another node may take to store a dead letter.
	keepWait = peers.AnswerWait
	// warnEvery is how often the log repeats that dead letters wait.
	warnEvery = time.Minute
	// retryMin and retryMax are the pauses between two tries to store a letter.
	retryMin = 100 * time.Millisecond
	retryMax = 5 * time.Second
	// recentMax is how many letters are read when a role starts: as many as its inlet remembers.
	recentMax = 4096
)

// Config is what dead letters use of a node.
type Config struct {
	Self   topology.NodeID
	Store  *dead.Store // nil: the node has no data dir
	State  func() *consensus.State
	Peers  *peers.Peers
	Runner *runner.Runner
	Kept   func(stream.Letter) // is called after each dead letter of this node was stored; nil: no call
	Log    *slog.Logger

	// OwnPipeline is that of a caller with a Store, which keeps all its letters and no others; "": the node is no such caller.
	OwnPipeline string

	Boot      uint64 // of Self
	Ephemeral bool   // Self keeps letters only while no lasting node can.
}

// Letters handles the dead letters of a node, and those that it keeps for others. Its methods may be called concurrently.
type Letters struct {
	Config
	backlog backlog
	keepers keepers
	// yielding has length 1. It is held while copies are dropped, and while a replay takes its letters: so no replay has a copy that
	// yields. It is no mutex, since a drop waits for a timer, and virtual time stands while a goroutine waits for a mutex.
	yielding chan struct{}
	queue    *groupcommit.Queue[*queued] // letters that wait to be stored
	giving   chan struct{}               // length 1: held during a hand-over
	replays  atomic.Int64                // So many replays that were asked of this node are under way, on any keeper.

	heirExpected atomic.Bool   // A client waits for this node's drain, and counts on the hand-over.
	stranded     chan struct{} // It is closed when that hand-over has failed.

	mu     sync.Mutex
	waits  map[*stream.Letter]string // why each waiting letter is not stored yet
	warned time.Time                 // when the log last said so
	keeper topology.NodeID           // the node that stored the last letter
	locked map[string]bool           // the ids of letters that are being replayed or dropped

	replaying map[string]bool // those of locked that a replay has taken
	changed   []string        // the ids of letters that came or went since the last round

	closed  bool            // This node leaves, and stores no more letters.
	storing int             // So many groups are being stored.
	stamp   stamp           // of the last group that this node has begun to hand over
	hidden  map[string]bool // The ids of that group, until it has moved or failed to. The map is replaced, never changed.
}

// New makes the letters of a node.
func New(cfg Config) *Letters {
	return &Letters{
		Config: cfg, backlog: backlog{some: make(chan struct{}, 1), turn: make(chan struct{}, 1)}, yielding: make(chan struct{}, 1),
		queue: groupcommit.NewQueue(nextGroup), waits: make(map[*stream.Letter]string), locked: make(map[string]bool),
		replaying: make(map[string]bool), giving: make(chan struct{}, 1), stamp: stamp{Boot: cfg.Boot}, stranded: make(chan struct{}),
		keepers: keepers{
			boots: make(map[topology.NodeID]uint64), roles: make(map[topology.NodeID][]string),
			givers: make(map[topology.NodeID]stamp), emptied: make(map[topology.NodeID]uint64),
		},
	}
}

// encoded is a letter with its record, as nodes send it to each other.
type encoded struct {
	Letter dead.Letter `json:"letter"`
	Record []byte      `json:"record"`
}

// Write stores a dead letter on the disk of this node or of another one. It tries until it succeeds or ctx is done, and status
// says why it waits. Concurrent calls share their writes.
func (ls *Letters) Write(ctx context.Context, l stream.Letter) error {
	b := encoded{
		Letter: dead.Letter{
			TimeMS: time.Now().UnixMilli(), Pipeline: l.Pipeline, Role: l.Role, Node: string(ls.Self), From: l.Record.From, Port: l.Record.Port,
			Attempts: l.Record.Attempt, Reason: l.Reason, Stderr: l.Stderr, Record: recordName(l.Record.ID),
			Fork: l.Fork, Trail: l.Trail, Part: l.Part,
		},
		Record: dead.Content{Key: l.Record.Key, Header: l.Record.Header, Body: l.Record.Body}.Encode(),
	}
	if l.Record.Port == "" && l.Record.Header[stream.HeaderLine] != "" { // another attempt may give up other lines of the same block
		b.Letter.Record += fmt.Sprintf("-%08x", crc32.ChecksumIEEE(l.Record.Body))
	}
	if b.Letter.Port == stream.PortDead { // the role gave up a part of its input: a replay enters at the role again
		b.Letter.Port = ""
	}
	defer ls.stopWaiting(&l)
	for pause := (wait.Backoff{Min: retryMin, Max: retryMax}); ; {
		id, err := ls.keep(ctx, b)
		if err == nil && l.Part {
			return nil
		}
		if err == nil {
			if ls.Kept != nil {
				ls.Kept(l)
			}
			ls.Log.Debug("dead letter", "letter", id, "pipeline", l.Pipeline, "role", l.Role, "reason", l.Reason)
			return nil
		}
		if ctx.Err() == nil {
			ls.noteWaiting(&l, err)
		}
		if err := wait.Sleep(ctx, pause.Next()); err != nil {
			return err
		}
	}
}

// Recent returns the whole records that a role gave up, among the newest letters that this node has stored. They have no bodies, and the
// oldest comes first.
func (ls *Letters) Recent(pipeline, role string) (recent []stream.Letter) {
	if ls.Store == nil {
		return nil
	}
	stored, err := ls.Store.Newest(recentMax)
	if err != nil {
		ls.Log.Warn("dead letters cannot be read, so their records may be tried again", "pipeline", pipeline, "role", role, "err", err)
	}
	for _, l := range slices.Backward(stored) {
		if id, whole := recordID(l.Record); whole && l.Pipeline == pipeline && l.Role == role {
			recent = append(recent, stream.Letter{
				Pipeline: pipeline, Role: role, Reason: l.Reason, Record: stream.Record{ID: id, Attempt: l.Attempts},
			})
		}
	}
	return recent
}

// recordID is the inverse of recordName. It reports false for any other name, such as that of some lines of a block.
func recordID(name string) (id stream.ID, ok bool) {
	_, err := fmt.Sscanf(name, "%x-%x-%d-%x-%x", &id.Source, &id.Gen, &id.Seq, &id.Path, &id.Sum)
	return id, err == nil && recordName(id) == name
}

// recordName is a record's ID as text. It begins with the name of the source and its generation.
func recordName(id stream.ID) string {
	return fmt.Sprintf("%s%d-%016x-%016x", sourceName(id.Source, id.Gen), id.Seq, id.Path, id.Sum)
}

func sourceName(source, gen uint64) string { return fmt.Sprintf("%016x-%016x-", source, gen) }

// noteWaiting notes why a letter waits, and logs it now and then.
func (ls *Letters) noteWaiting(l *stream.Letter, why error) {
	ls.mu.Lock()
	ls.waits[l] = why.Error()
	warn := time.Since(ls.warned) >= warnEvery
	if warn {
		ls.warned = time.Now()
	}
	ls.mu.Unlock()
	if warn {
		ls.Log.Error("dead letters wait", "role", l.Role, "err", why)
	}
}

func (ls *Letters) stopWaiting(l *stream.Letter) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	delete(ls.waits, l)
}

// WaitsOf says why dead letters of a role wait to be stored; "" means that none waits.
func (ls *Letters) WaitsOf(pipeline, role string) string {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for l, why := range ls.waits {
		if l.Pipeline == pipeline && l.Role == role {
			return "dead letters wait: " + why
		}
	}
	return ""
}

// Counts returns how many letters this node keeps, by "pipeline/role".
func (ls *Letters) Counts() map[string]int {
	if ls.Store == nil {
		return nil
	}
	return ls.Store.Counts()
}
