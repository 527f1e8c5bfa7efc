// Package letters keeps dead letters: records that a role could not handle. A node with a data dir keeps its own. Any other node
// sends them to one that has a data dir. Every node can list, replay and drop the letters of the whole cluster.
//
// Write runs in the goroutine of the handler that failed. A replay starts a goroutine for each role, and a comparison of letters one for
// each other node. Both wait for them.
package letters

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"slices"
	"sync"
	"time"

	"weir/consensus"
	"weir/node/api"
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
}

// Letters handles the dead letters of a node, and those that it keeps for others. Its methods may be called concurrently.
type Letters struct {
	Config
	backlog backlog
	// yielding has length 1. It is held while copies are dropped, and while a replay takes its letters: so no replay has a copy that
	// yields. It is no mutex, since a drop waits for a timer, and virtual time stands while a goroutine waits for a mutex.
	yielding chan struct{}

	mu     sync.Mutex
	waits  map[*stream.Letter]string // why each waiting letter is not stored yet
	warned time.Time                 // when the log last said so
	keeper topology.NodeID           // the node that stored the last letter
	locked map[string]bool           // the ids of letters that are being replayed or dropped

	replaying map[string]bool // those of locked that a replay has taken
	changed   []string        // the ids of letters that came or went since the last round
}

// New makes the letters of a node.
func New(cfg Config) *Letters {
	return &Letters{
		Config: cfg, backlog: backlog{some: make(chan struct{}, 1), turn: make(chan struct{}, 1)}, yielding: make(chan struct{}, 1),
		waits: make(map[*stream.Letter]string), locked: make(map[string]bool), replaying: make(map[string]bool),
	}
}

// encoded is a letter with its record, as nodes send it to each other.
type encoded struct {
	Letter dead.Letter `json:"letter"`
	Record []byte      `json:"record"`
}

// Write stores a dead letter on the disk of this node or of another one. It tries until it succeeds or ctx is done, and status
// says why it waits.
func (ls *Letters) Write(ctx context.Context, l stream.Letter) error {
	b := encoded{
		Letter: dead.Letter{
			TimeMS: time.Now().UnixMilli(), Pipeline: l.Pipeline, Role: l.Role, Node: string(ls.Self), From: l.Record.From, Port: l.Record.Port,
			Attempts: l.Record.Attempt, Reason: l.Reason, Stderr: l.Stderr, Record: recordName(l.Record.ID),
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
	for pause := retryMin; ; pause = min(2*pause, retryMax) {
		id, err := ls.deliver(ctx, b)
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
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// recordName is a record's ID as text. It begins with the name of the source and its generation.
func recordName(id stream.ID) string {
	return fmt.Sprintf("%s%d-%016x-%016x", sourceName(id.Source, id.Gen), id.Seq, id.Path, id.Sum)
}

func sourceName(source, gen uint64) string { return fmt.Sprintf("%016x-%016x-", source, gen) }

// errNoKeeper is why no node can store a letter.
var errNoKeeper = errors.New("no node has a data dir: start one of this cluster with --data-dir")

// deliver stores a letter on this node if that has a disk. Otherwise it asks the node that stored the last one, then the voters,
// then all others.
func (ls *Letters) deliver(ctx context.Context, b encoded) (id string, err error) {
	if ls.Store != nil {
		return ls.answerKeep(ctx, b)
	}
	s := ls.State()
	ls.mu.Lock()
	ids := slices.Concat([]topology.NodeID{ls.keeper}, s.Voters)
	ls.mu.Unlock()
	for _, node := range s.Roster {
		ids = append(ids, node.ID)
	}
	err = errNoKeeper
	asked := map[topology.NodeID]bool{ls.Self: true, "": true}
	for _, to := range ids {
		if _, admitted := s.Node(to); asked[to] || !admitted {
			continue
		}
		asked[to] = true
		asking, cancel := context.WithTimeout(ctx, keepWait)
		id, failed := peers.AskOne[string](asking, ls.Peers, to, "dead/keep", b)
		cancel()
		if failed == nil {
			ls.mu.Lock()
			ls.keeper = to
			ls.mu.Unlock()
			return id, nil
		}
		if refused, ok := errors.AsType[*api.Error](failed); !ok || refused.Text != errNoKeeper.Error() {
			err = failed // says more than that a node has no disk
		}
	}
	return "", err
}

// answerKeep stores a letter on this node.
func (ls *Letters) answerKeep(_ context.Context, b encoded) (id string, err error) {
	if ls.Store == nil {
		return "", errNoKeeper
	}
	c, err := dead.Decode(b.Record)
	if err != nil {
		return "", err
	}
	if id, err = ls.Store.Put(b.Letter, c); err == nil {
		ls.note(id)
	}
	return id, err
}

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
