// Package letters stores, lists, replays and drops dead letters, which are records that a role could not process.
//
// A node with a data directory stores its own dead letters until it leaves. It then moves them to another node, which
// is called a handover. A node without a data directory, or an ephemeral node such as a spot instance, sends them to a
// node that has one. A node that stores a dead letter is called its owner. Any node can list, replay and drop the dead
// letters of the entire cluster.
//
// The same dead letter may end up on two owners. For deduplication, owners therefore compare their dead letters with
// each other in the background, and drop the extra copies.
//
// Write runs in the goroutine of the handler that failed. A replay starts a goroutine for each role, and deduplication
// starts one for each other node. Both wait for their goroutines.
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

	"weir/consensus/state"
	"weir/internal/base/groupcommit"
	"weir/internal/base/wait"
	"weir/internal/dead"
	"weir/internal/failure/reasoncode"
	"weir/internal/ship/largefile"
	"weir/internal/state/cachestore"
	"weir/node/internal/inject"
	"weir/node/internal/peers"
	"weir/stream"
	"weir/topology"
)

const (
	// storeTimeout is how long another node may take to store a dead letter.
	storeTimeout = peers.AnswerWait
	// warnInterval is the minimum time between two log messages about dead letters that cannot be stored.
	warnInterval = time.Minute
	// minRetryDelay and maxRetryDelay bound the backoff between attempts to store a dead letter.
	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 5 * time.Second
	// maxRecentLetters is how many dead letters are read when a role starts, so that it does not retry their records if
	// they are redelivered. It equals the number that an inlet tracks.
	maxRecentLetters = 4096
)

// Config holds what Letters needs from its node.
type Config struct {
	Self  topology.NodeID
	Store *dead.Store // nil if the node has no data directory
	State func() *state.State
	Peers *peers.Peers
	Files *largefile.Service  // fetches the files that dead letters refer to
	Kept  func(stream.Letter) // called after each dead letter from this node is stored; may be nil
	Log   *slog.Logger

	Injections    *inject.Registry    // sends replayed dead letters into their pipeline
	ResponseCache *cachestore.Service // has the responses and journal entries that a replay makes obsolete

	// OwnPipeline is set if this node is embedded in a CLI command that runs a pipeline, and has a Store. It names that
	// pipeline. The node stores all dead letters of that pipeline, and no others.
	OwnPipeline string

	Boot      uint64 // the incarnation number of Self
	Ephemeral bool   // Self stores dead letters only while no persistent node can
}

// Letters is the dead-letter service of a node. It handles the node's own dead letters, and those that it stores for
// other nodes. Its methods may be called concurrently.
type Letters struct {
	Config
	uncompared pendingComparisons // what deduplication has yet to compare with other nodes
	owners     ownerTracker       // which other nodes store dead letters
	// dedupLock is held while duplicates are dropped, and while a replay claims its dead letters, so that no replay uses
	// a copy that is being dropped. It is a channel of capacity 1 instead of a mutex, because a drop waits for a timer,
	// and the virtual time of tests does not advance while a goroutine waits for a mutex.
	dedupLock     chan struct{}
	writeQueue    *groupcommit.Queue[*pendingWrite] // dead letters that wait to be stored
	handoverLock  chan struct{}                     // capacity 1; held during a handover to another node
	activeReplays atomic.Int64                      // replays that this node coordinates, wherever their dead letters are stored

	noticeLock   chan struct{}        // capacity 1; held while a notice is sent, and protects noticeSentAt
	noticeSentAt map[string]time.Time // by pipeline

	handoverExpected atomic.Bool   // a client is waiting for this node's drain, and relies on the handover
	handoverFailed   chan struct{} // closed when that handover has failed

	// mu protects the fields below.
	mu          sync.Mutex
	waitReasons map[*stream.Letter]string // why each waiting dead letter is not stored yet
	warnedAt    time.Time                 // when that was last logged
	lastOwner   topology.NodeID           // the other node that last stored a dead letter for this one
	locked      map[string]bool           // IDs that are being replayed, dropped or moved

	replaying  map[string]bool // the subset of locked that a replay has claimed
	changedIDs []string        // IDs added or removed since deduplication last compared them

	noticedAt    map[string]time.Time // by pipeline, when a node was last about to store a dead letter
	skippedLines map[uint64]int       // by the source of a replay, the lines that this node's sinks have skipped

	writesClosed bool        // the node is leaving, and stores no more dead letters
	activeWrites int         // batches that are being stored
	handoverSeq  handoverSeq // identifies the last batch that this node started to hand over
	// inTransfer has the IDs in that batch until its transfer has succeeded or failed. The map is replaced, never
	// modified.
	inTransfer map[string]bool
}

// New returns the dead-letter service for a node.
func New(cfg Config) *Letters {
	return &Letters{
		Config: cfg, uncompared: pendingComparisons{idsChanged: make(chan struct{}, 1), lock: make(chan struct{}, 1)}, dedupLock: make(chan struct{}, 1),
		writeQueue: groupcommit.NewQueue(newBatchLimiter), waitReasons: make(map[*stream.Letter]string), locked: make(map[string]bool),
		replaying: make(map[string]bool), handoverLock: make(chan struct{}, 1), handoverSeq: handoverSeq{Boot: cfg.Boot}, handoverFailed: make(chan struct{}),
		noticeLock: make(chan struct{}, 1), noticeSentAt: make(map[string]time.Time), noticedAt: make(map[string]time.Time),
		skippedLines: make(map[uint64]int),
		owners: ownerTracker{
			ownerBoots: make(map[topology.NodeID]uint64), announcedRoles: make(map[topology.NodeID][]string),
			lastHandover: make(map[topology.NodeID]handoverSeq), handedOverInBoot: make(map[topology.NodeID]uint64),
		},
	}
}

// wireLetter is a dead letter with its encoded record, in the form that nodes send to each other.
type wireLetter struct {
	Letter dead.Letter `json:"letter"`
	Record []byte      `json:"record"`
	// FileHolder is the node that is moving the dead letter, if it has a file for it. That node may have left the roster.
	FileHolder topology.NodeID `json:"file_holder,omitempty"`
}

// Write stores a dead letter on the disk of this node or of another one. It retries until it succeeds or ctx is done,
// and status shows why it is waiting. Concurrent calls share their writes.
func (ls *Letters) Write(ctx context.Context, l stream.Letter) error {
	// Fork, SequencePath and Part are set for a record on a branch between a fork and its merge. If Part is true, the
	// record has not failed. It is the output of a successful branch, and is stored so that a replay of the failed branch
	// can complete the merge.
	w := wireLetter{
		Letter: dead.Letter{
			TimeMS: time.Now().UnixMilli(), Pipeline: l.Pipeline, Role: l.Role, Node: string(ls.Self), From: l.Record.From, Port: l.Record.Port,
			Attempts: l.Record.Attempt, Reason: l.Reason, Stderr: l.Stderr, Record: recordNameOf(&l.Record),
			Fork: l.Fork, SequencePath: l.SequencePath, Part: l.Part,
		},
		Record: dead.Content{Key: l.Record.Key, Header: l.Record.Header, Body: l.Record.Body}.Encode(),
	}
	if code := reasoncode.Of(l.Cause); code != reasoncode.Other {
		w.Letter.Code = code
	}
	if w.Letter.Port == stream.PortDead { // The role rejected part of its input, so a replay enters at the same role.
		w.Letter.Port = ""
	}
	ls.sendNotice(ctx, l.Pipeline)
	ls.forgetResponsesIfReplayed(ctx, &l)
	defer ls.clearWaitReason(&l)
	for backoff := (wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}); ; {
		id, err := ls.tryStore(ctx, w)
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
			ls.setWaitReason(&l, err)
		}
		if err := wait.Sleep(ctx, backoff.Next()); err != nil {
			return err
		}
	}
}

// recordNameOf returns the name that identifies the record of a dead letter. If only some lines of a block have failed,
// it includes their checksum, because another attempt may reject other lines of the same block.
func recordNameOf(r *stream.Record) string {
	if r.Port == "" && r.Header[stream.HeaderLine] != "" {
		return fmt.Sprintf("%s-%08x", formatRecordName(r.ID), crc32.ChecksumIEEE(r.Body))
	}
	return formatRecordName(r.ID)
}

// Has reports whether this node has stored the same dead letter before, because its record is a redelivery.
func (ls *Letters) Has(l stream.Letter) bool {
	if ls.Store == nil {
		return false
	}
	has, _ := ls.Store.Has(dead.Letter{Pipeline: l.Pipeline, Role: l.Role, Record: recordNameOf(&l.Record)}) // Write reports a broken store.
	return has
}

// Recent returns a role's dead letters among the newest ones that this node has stored, oldest first and without
// bodies. It omits those that cover only some lines of a record.
func (ls *Letters) Recent(pipeline, role string) (recent []stream.Letter) {
	if ls.Store == nil {
		return nil
	}
	stored, err := ls.Store.Newest(maxRecentLetters)
	if err != nil {
		ls.Log.Warn("dead letters cannot be read, so their records may be tried again", "pipeline", pipeline, "role", role, "err", err)
	}
	for _, l := range slices.Backward(stored) {
		if id, isEntire := parseRecordName(l.Record); isEntire && l.Pipeline == pipeline && l.Role == role {
			recent = append(recent, stream.Letter{
				Pipeline: pipeline, Role: role, Reason: l.Reason, Record: stream.Record{ID: id, Attempt: l.Attempts},
			})
		}
	}
	return recent
}

// parseRecordName is the inverse of formatRecordName. It reports false for any other name, such as one that refers to
// only some lines of a block.
func parseRecordName(name string) (id stream.ID, ok bool) {
	_, err := fmt.Sscanf(name, "%x-%x-%d-%x-%x", &id.Source, &id.Gen, &id.Seq, &id.Path, &id.Sum)
	return id, err == nil && formatRecordName(id) == name
}

// formatRecordName returns a record's ID as text, starting with the sourcePrefix of its source and generation.
func formatRecordName(id stream.ID) string {
	return fmt.Sprintf("%s%d-%016x-%016x", sourcePrefix(id.Source, id.Gen), id.Seq, id.Path, id.Sum)
}

func sourcePrefix(source, gen uint64) string { return fmt.Sprintf("%016x-%016x-", source, gen) }

// setWaitReason records why a dead letter is not stored yet, and logs that at most once per warnInterval.
func (ls *Letters) setWaitReason(l *stream.Letter, reason error) {
	ls.mu.Lock()
	ls.waitReasons[l] = reason.Error()
	warn := time.Since(ls.warnedAt) >= warnInterval
	if warn {
		ls.warnedAt = time.Now()
	}
	ls.mu.Unlock()
	if warn {
		ls.Log.Error("dead letters wait", "role", l.Role, "err", reason)
	}
}

func (ls *Letters) clearWaitReason(l *stream.Letter) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	delete(ls.waitReasons, l)
}

// WaitsOf returns why dead letters of a role are waiting to be stored, or "" if none is.
func (ls *Letters) WaitsOf(pipeline, role string) string {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for l, reason := range ls.waitReasons {
		if l.Pipeline == pipeline && l.Role == role {
			return "dead letters wait: " + reason
		}
	}
	return ""
}

// Counts returns how many dead letters this node stores, by "pipeline/role".
func (ls *Letters) Counts() map[string]int {
	if ls.Store == nil {
		return nil
	}
	return ls.Store.Counts()
}
