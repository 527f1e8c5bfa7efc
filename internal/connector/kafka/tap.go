package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/internal/connector/kafka/kafkaconfig"
	"weir/stream"
)

// TapConfig specifies which topic a tap reads, and how it turns Kafka values into records. Topic is required.
type TapConfig struct {
	kafkaconfig.TapSettings
	// NoCommit keeps the tap from committing offsets to the consumer group. It is set if a downstream role acks records
	// that it keeps only until the run ends, since the next run must then read them again.
	NoCommit   bool
	Blocks     bool // put many values into each record as lines, without keys or headers; cannot be combined with Files or Origin
	Files      bool // treat each value as an entire file instead of as text
	Origin     bool // add headers that locate each record: host (a broker), path (TOPIC/PARTITION) and line (the offset)
	SkipBlank  bool // skip blank values and tombstones
	Tombstones bool // keep tombstones even with SkipBlank
	Documents  bool // reformat each multi-line JSON document as one line
	Meta       bool // include message metadata (offset, time, key, headers) in the header brokermsg.HeaderMessages
	AnyRecords bool // with Blocks: the tap may still emit one value per record, as it does for a compacted topic

	// NeedsCommits is set if weir's own positions end with the run, so that the group is the only record of progress.
	NeedsCommits bool

	// Counted names the downstream roles that have state, such as aggregates. Their results would be wrong if the tap
	// skipped any input.
	Counted   connector.DownstreamAccumulators
	RecordMax int          // the size limit of a value in bytes; 0 means stream.RecordBytesMax
	Log       *slog.Logger // nil discards the log
}

// Tap reads the committed records of one Kafka topic into a pipeline. Each Kafka partition is a partition of the tap,
// named TOPIC/NUMBER. weir assigns those partitions to nodes, and stores a position for each.
//
// The tap is bounded if cfg.UntilEnd is set. Its partition readers share one reference-counted connection to the
// brokers, called the session.
//
// Besides stream.Tap, the tap implements stream.GrowingTap, so that it can read partitions that are added later, and
// stream.RereadTap, so that a new generation can continue where the previous one ended.
//
// The tap waits for unreachable brokers. If the brokers reject it, as for wrong credentials, the error is a
// *stream.ConfigError. A Tap is safe for concurrent use.
type Tap struct {
	*clientFactory
	cfg TapConfig

	// emitMu lets only one partition reader emit at a time, even across the topics of a tap that reads several. Sinks then
	// get long sequences of records from the same partition, and need only one disk sync for each.
	emitMu contextMutex
	// once is shared in the same way, so that a tap does not repeat a warning for each topic.
	once *tapOnce

	compactionCheck     sync.Once   // runs detectCompaction
	missingStateWarning sync.Once   // warns that downstream state lacks the records before the group's offsets
	isUncompacted       atomic.Bool // the brokers have reported that the topic is not compacted
	// topicAddedLater is set if the topic began to match a topic pattern when the consumer group already had offsets in
	// other topics. The setting `from: latest` does not apply to such a topic.
	topicAddedLater atomic.Bool
	topicDeleted    atomic.Bool   // the topic was listed before, but the brokers report that it does not exist
	topicID         atomic.Uint64 // as of the last call of Partitions

	mu            sync.Mutex
	session       *tapSession // nil while sessionRefs is 0
	sessionRefs   int
	minPartitions int              // the fewest partitions that the topic is known to have had; 0 if unknown
	endOffsets    map[int32]int64  // with UntilEnd: where the reader of each opened partition stops
	waitReasons   map[int32]string // why the tap waits for the brokers, by partition or waitKey constant
	cachedRanges  *offsetRanges    // the last offsets queried for Lag
}

type tapOnce struct{ groupCheck, compactionWarning sync.Once }

// Keys of Tap.waitReasons that are not partition numbers.
const (
	waitKeyListing       = -1 // listing partitions or topics is being retried
	waitKeyTooManyTopics = -2 // the patterns match more than MaxTopics topics
)

// NewTap creates a tap. It does not connect to the brokers yet.
func NewTap(cfg TapConfig) (*Tap, error) {
	cfg.Log, cfg.RecordMax = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)), cmp.Or(cfg.RecordMax, stream.RecordBytesMax)
	factory, err := newClientFactory(cfg.KafkaTopic, cfg.Log)
	if err != nil {
		return nil, err
	}
	if cfg.NoCommit && cfg.Group != "" {
		cfg.Log.Warn("offsets are not committed to the group: a role downstream keeps its input only as long as the run", "group", cfg.Group,
			"topic", cfg.Topic, "remedy", "use --data-dir")
	}
	return &Tap{
		clientFactory: factory, cfg: cfg, emitMu: make(contextMutex, 1), once: new(tapOnce),
		endOffsets: make(map[int32]int64), waitReasons: make(map[int32]string),
	}, nil
}

// cloneForTopic returns a tap for another topic on the same brokers. The two taps share emitMu and once.
func (t *Tap) cloneForTopic(cfg TapConfig) *Tap {
	return &Tap{
		clientFactory: t.forTopic(cfg.Topic), cfg: cfg, emitMu: t.emitMu, once: t.once,
		endOffsets: make(map[int32]int64), waitReasons: make(map[int32]string),
	}
}

// Shared implements stream.SharedTap. All nodes see the same partitions, and divide them among themselves.
func (t *Tap) Shared() bool { return true }

// Partitions returns the names of the topic's partitions, and waits for the brokers if necessary. A topic that was
// deleted while the tap was running has no partitions.
func (t *Tap) Partitions(ctx context.Context) (names []string, err error) {
	var meta *topicMetadata
	err = t.retryTransient(ctx, waitKeyListing, func() (err error) {
		t.mu.Lock()
		listedBefore, hasSession := t.minPartitions > 0, t.session != nil
		t.mu.Unlock()
		switch {
		case listedBefore && hasSession:
			err = t.withSession(func(s *tapSession) (err error) { meta, err = s.metadataSince(ctx, time.Now()); return err })
		// Request the metadata just once, since checkTopic would treat a deleted topic as a configuration error.
		case listedBefore && t.Grows():
			meta, err = t.checkTopicOnce(ctx)
		default:
			meta, err = t.checkTopic(ctx)
		}
		if listedBefore && t.Grows() && errors.Is(err, kerr.UnknownTopicOrPartition) {
			return nil
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	t.topicDeleted.Store(meta == nil)
	if meta == nil {
		return nil, nil
	}
	// Compaction changes the contents of blocks between two reads, so a compacted topic is read one value per record.
	if t.choosesFraming() {
		t.compactionCheck.Do(func() { t.detectCompaction(ctx) })
	}
	t.topicID.Store(meta.topicID())
	t.observePartitionCount(len(meta.leaders))
	for i := range meta.leaders {
		names = append(names, t.topic+"/"+strconv.Itoa(i))
	}
	return names, nil
}

// Grows implements stream.GrowingTap. An unbounded tap also reads partitions that are added while it runs.
func (t *Tap) Grows() bool { return !t.cfg.UntilEnd }

// Beside implements stream.GrowingTap. Before weir opens a partition that has no checkpoint, it calls Beside with the
// checkpoint of each other partition. Every position stores how many partitions the topic had at first. From that
// number, the tap can tell whether the partition to be opened was added later.
func (t *Tap) Beside(position stream.Position) {
	if pos, ok := parsePosition(position); ok && pos.initialPartitions > 0 {
		t.observePartitionCount(int(pos.initialPartitions))
	}
}

// observePartitionCount records that the topic has had count partitions at some time. It returns the lowest count
// observed so far.
func (t *Tap) observePartitionCount(count int) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.minPartitions = min(cmp.Or(t.minPartitions, count), count)
	return t.minPartitions
}

// parsePartition returns the number in a partition name of the form TOPIC/NUMBER.
func (t *Tap) parsePartition(partition string) (int32, error) {
	digits, hasPrefix := strings.CutPrefix(partition, t.topic+"/")
	n, err := strconv.ParseUint(digits, 10, 31)
	if !hasPrefix || err != nil {
		return 0, fmt.Errorf("%s: it has no partition %s", t.errorPrefix, partition)
	}
	return int32(n), nil
}

// Open returns a reader that resumes a partition after a position. It does not wait for the brokers; the reader does.
func (t *Tap) Open(ctx context.Context, partition string, after stream.Position) (stream.Reader, error) {
	return tapWithHistory{t, nil}.Open(ctx, partition, after) // nil means no read history.
}

// Again implements stream.Comparer. It reopens a partition at the start of a generation, given that generation's first
// position, so that the caller can check whether the input was replaced. The first result of a generation's reader is
// a start marker: it has no record, only a position with the starting offset. The new reader returns that marker again.
func (t *Tap) Again(ctx context.Context, partition string, first stream.Position) (stream.Reader, error) {
	r, err := t.Open(ctx, partition, first)
	if err == nil {
		r.(*partitionReader).startMarkerReturned = false
	}
	return r, err
}

// SkipHistory implements stream.RereadTap. It returns a tap that continues after the given read history.
func (t *Tap) SkipHistory(history []byte) stream.Tap { return tapWithHistory{t, history} }

// tapWithHistory is a Tap that starts a new generation where the previous one ended. The read history of a Kafka
// partition is the encoded last position of the previous generation, or nil.
type tapWithHistory struct {
	*Tap
	history []byte
}

// Open returns a reader that resumes after the given position or, without one, after the read history. If the
// position's generation cannot be continued, it returns a stream.ErrReset, which makes weir start a new generation.
func (t tapWithHistory) Open(_ context.Context, partition string, after stream.Position) (stream.Reader, error) {
	n, err := t.parsePartition(partition)
	if err != nil {
		return nil, err
	}
	r := &partitionReader{tap: t.Tap, partition: n, endOffset: noEndOffset, header: make(map[string]string), generationAcked: make(chan struct{}, 1)}
	// A valid position implies that an earlier reader has begun the generation and returned its start marker.
	r.pos, r.startMarkerReturned = parsePosition(after)
	switch r.hasPosition, r.resumesGeneration = r.startMarkerReturned, r.startMarkerReturned; {
	case len(after) == 0: // A new generation starts where the read history ends, with the current framing.
		r.pos, r.hasPosition = parsePosition(t.history)
		r.pos.endsGeneration, r.pos.framing = false, t.currentFraming()
	case !r.startMarkerReturned: // The position could not be parsed.
		return nil, fmt.Errorf("%s: the position belongs to another tap: %w", t.errorPrefix, stream.ErrReset)
	case r.pos.endsGeneration, !t.canResumeFraming(r.pos.framing):
		return nil, generationResetError(r.pos.offset)
	}
	if r.session, err = t.acquireSession(); err != nil {
		return nil, err
	}
	return r, nil
}

// ReadHistory implements stream.RereadTap. It returns the read history up to a position, which is that position itself.
func (t *Tap) ReadHistory(_ context.Context, _ string, history []byte, position stream.Position) ([]byte, error) {
	if _, ok := parsePosition(position); ok {
		return slices.Clone(position), nil
	}
	return history, nil
}

// Unread implements stream.RereadTap. It reports whether the partition has input that the read history does not cover.
// An unbounded tap always returns true, and leaves it to the reader to wait for records.
func (t *Tap) Unread(ctx context.Context, partition string, history []byte) (unread bool, err error) {
	pos, ok := parsePosition(history)
	n, err := t.parsePartition(partition)
	if err != nil || !ok || !t.cfg.UntilEnd {
		return true, err
	}
	err = t.withSession(func(s *tapSession) error {
		return t.retryTransient(ctx, n, func() error {
			meta, err := s.metadataSince(ctx, time.Now())
			if err != nil || int(n) >= len(meta.leaders) {
				return err
			}
			end, err := s.lookupOffset(ctx, n, offsetEnd)
			// Equal offsets are not enough: a new leader may have truncated the partition, which then grew to the same length.
			if err == nil && end == pos.offset && pos.belongsTo(meta) {
				end, err = s.validEndOffset(ctx, meta, n, pos)
			}
			unread = end != pos.offset || !pos.belongsTo(meta)
			return err
		})
	})
	return unread, err
}

// Input implements stream.RereadTap. It describes a partition's input in terms of files, which Kafka does not have. The
// result must be nonzero nevertheless, because zero means that the partition belongs to another tap. Input therefore
// sets the closest flag: Watched (more data may arrive) for an unbounded tap, and Several (there may be several files)
// for a bounded one.
func (t *Tap) Input(partition string) stream.Input {
	_, err := t.parsePartition(partition)
	return stream.Input{Watched: err == nil && !t.cfg.UntilEnd, Several: err == nil && t.cfg.UntilEnd}
}

// Waits returns why the tap is waiting for the brokers, or "" if it is not.
func (t *Tap) Waits() string {
	if err := t.observer.quotaError(); err != nil {
		return t.errorPrefix + ": " + err.Error()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.waitReasons) == 0 {
		return ""
	}
	return t.waitReasons[slices.Min(slices.Collect(maps.Keys(t.waitReasons)))]
}

// retryTransient calls attempt until it succeeds, the brokers reject it permanently, or ctx is done. While it retries,
// the tap's status shows the error under waitKey, which is a partition number or waitKeyListing. A quick first failure
// is the normal way to discover a new leader, so the error is shown only from the second failure on, or after a slow
// attempt.
func (t *Tap) retryTransient(ctx context.Context, waitKey int32, attempt func() error) error {
	for backoff, failures := (wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}), 1; ; failures++ {
		startedAt := time.Now()
		err := attempt()
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case waitKey != waitKeyListing && t.cfg.UntilEnd && (isConnectionClosed(err) || errors.Is(err, kerr.UnknownTopicOrPartition)):
			if _, probeErr := t.checkTopic(ctx); isConfigError(probeErr) { // A bounded tap does not wait for a deleted topic.
				err = probeErr
			}
		}
		if err = t.classifyError(err); isConfigError(err) {
			return err
		}
		if failures == 1 {
			defer t.setWaitReason(waitKey, nil)
		}
		if failures > 1 || time.Since(startedAt) > time.Second {
			t.setWaitReason(waitKey, err)
		}
		if err := wait.Sleep(ctx, backoff.Next()); err != nil {
			return err
		}
	}
}

// setWaitReason stores reason in waitReasons under waitKey, or deletes that entry if reason is nil. It logs only when
// the first entry is added and when the last one is deleted.
func (t *Tap) setWaitReason(waitKey int32, reason error) {
	t.mu.Lock()
	before := len(t.waitReasons)
	if delete(t.waitReasons, waitKey); reason != nil {
		t.waitReasons[waitKey] = reason.Error()
	}
	after := len(t.waitReasons)
	t.mu.Unlock()
	if before == 0 && after > 0 {
		t.cfg.Log.Warn("tap is waiting", "err", reason)
	} else if before > 0 && after == 0 {
		t.cfg.Log.Info("tap has resumed", "topic", t.topic)
	}
}
