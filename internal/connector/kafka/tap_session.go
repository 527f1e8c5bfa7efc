package kafka

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"weir/internal/base/wait"
)

// tapSession is the Kafka client that all partition readers of a tap share on one node. Sharing lets them combine their
// fetches, metadata requests and offset commits. The session is reference-counted: the first user creates it, and the
// last one closes it.
type tapSession struct {
	tap          *Tap
	client       *kgo.Client
	decompressor kgo.Decompressor
	stop         context.CancelFunc // cancels the client's context, which stops the goroutines
	goroutines   sync.WaitGroup

	// metadataMu serializes metadata requests, and protects the three fields below.
	metadataMu       contextMutex
	cachedMetadata   *topicMetadata // the last successful response
	metadataErr      error          // the error of the last failed request
	metadataFailedAt time.Time

	// commitMu serializes offset commits, and protects lastCommitFailure.
	commitMu          contextMutex
	lastCommitFailure string // "" if the last commit succeeded
	// commitRejection stops the readers. It is set if the tap needs its commits, and the brokers do not permit them.
	commitRejection atomic.Pointer[error]

	mu            sync.Mutex
	topicID       uint64                    // from the last metadata response
	fetchQueues   map[int32][]*pendingFetch // by broker; a broker has an entry exactly while the goroutine that fetches from it runs
	bufferedBytes int                       // fetched bytes that readers have not released yet
	bufferFreed   chan struct{}             // closed when bufferedBytes drops below maxBufferedBytes, so that fetching resumes; nil if nobody waits
	commits       map[int32]*commitProgress // by partition: how far it is acked, and how much of that is committed to the consumer group
}

// contextMutex is a mutex that may be held during a network request, because waiting for it can be canceled through a
// context. It must be created with capacity 1.
type contextMutex chan struct{}

func (m contextMutex) lock(ctx context.Context) error { return wait.Acquire(ctx, m) }
func (m contextMutex) unlock()                        { <-m }

// acquireSession returns the tap's session, and creates it if necessary. The caller must call releaseSession.
func (t *Tap) acquireSession() (*tapSession, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.session == nil {
		ctx, stop := context.WithCancel(context.Background()) // The session outlives the call that creates it.
		client, err := t.newClient(kgo.WithContext(ctx), kgo.RequestRetries(2))
		if err != nil {
			stop()
			return nil, err
		}
		s := &tapSession{
			tap: t, client: client, stop: stop, decompressor: client.OptValue(kgo.WithDecompressor).(kgo.Decompressor),
			metadataMu: make(contextMutex, 1), commitMu: make(contextMutex, 1),
			fetchQueues: make(map[int32][]*pendingFetch), commits: make(map[int32]*commitProgress),
		}
		if t.cfg.Group != "" {
			s.goroutines.Go(func() { s.runCommitLoop(ctx) }) // exits on stop
		}
		t.session = s
	}
	t.sessionRefs++
	return t.session, nil
}

// releaseSession drops a reference to the session, and closes it if that was the last one.
func (t *Tap) releaseSession() {
	t.mu.Lock()
	s := t.session
	t.sessionRefs--
	last := t.sessionRefs == 0
	if last {
		t.session = nil
	}
	t.mu.Unlock()
	if last {
		s.stop()
		s.goroutines.Wait()
		s.client.Close()
	}
}

// withSession calls fn while holding a reference to the session.
func (t *Tap) withSession(fn func(*tapSession) error) error {
	s, err := t.acquireSession()
	if err != nil {
		return err
	}
	defer t.releaseSession()
	return fn(s)
}

// metadataSince returns topic metadata that was requested no earlier than since. Concurrent callers share one request,
// and its error if it fails.
func (s *tapSession) metadataSince(ctx context.Context, since time.Time) (*topicMetadata, error) {
	calledAt := time.Now()
	if err := s.metadataMu.lock(ctx); err != nil {
		return nil, err
	}
	defer s.metadataMu.unlock()
	if s.cachedMetadata != nil && !s.cachedMetadata.requestedAt.Before(since) {
		return s.cachedMetadata, nil
	}
	if s.metadataFailedAt.After(calledAt) {
		return nil, s.metadataErr
	}
	m, err := fetchMetadata(ctx, s.client, s.tap.topic)
	if err != nil {
		if ctx.Err() == nil {
			s.metadataErr, s.metadataFailedAt = err, time.Now()
		}
		return nil, err
	}
	s.cachedMetadata = m
	s.mu.Lock()
	defer s.mu.Unlock()
	s.topicID = m.topicID()
	return m, nil
}

// lookupOffset returns an offset in one partition. target is one of:
//
//   - offsetStart, for the earliest offset;
//   - offsetEnd, for the last stable offset, which precedes the messages of open transactions;
//   - offsetHighWatermark, for the offset after the last message;
//   - a time in Unix milliseconds. If that is after all messages, the offset is -1.
func (s *tapSession) lookupOffset(ctx context.Context, partition int32, target int64) (int64, error) {
	offsets, err := listOffsets(ctx, s.client, s.tap.topic, target, partition)
	return offsets[partition], err
}

// offsetForStartTime returns the offset of the first message that is not older than the configured start time, or the
// end offset if there is no such message.
func (s *tapSession) offsetForStartTime(ctx context.Context, partition int32) (int64, error) {
	// Query the end first. In the other order, a message that arrived between the two requests would be skipped.
	end, err := s.lookupOffset(ctx, partition, offsetEnd)
	if err != nil {
		return 0, err
	}
	offset, err := s.lookupOffset(ctx, partition, s.tap.cfg.Since) // Since is the start time, in Unix milliseconds.
	if offset < 0 {
		offset = end
	}
	return offset, err
}

// initialPosition returns where to start a partition for which weir has no position: at the consumer group's committed
// offset if there is one, and otherwise as the tap's key "from" specifies. A partition or topic that was added after the
// tap's first start ignores `from: latest`, because all of its messages are new.
func (s *tapSession) initialPosition(ctx context.Context, partition int32, topic *topicMetadata) (pos partitionPosition, err error) {
	// Besides the offset, a position stores the framing, which says how Kafka messages are grouped into weir's records. It
	// also stores Kafka's leader epoch, increased by one so that 0 can mean unknown.
	pos = partitionPosition{framing: s.tap.currentFraming(), topicID: topic.topicID()}
	pos.offset, pos.epochPlusOne, err = s.fetchCommittedOffset(ctx, partition)
	if err == nil && s.tap.cfg.Group != "" {
		s.tap.once.groupCheck.Do(func() { s.warnOfInheritedGroup(ctx) })
	}
	// topic.leaders has one entry for each partition. observePartitionCount records that count, and returns the lowest one
	// seen so far. Partitions beyond that were added later.
	initialPartitions := s.tap.observePartitionCount(len(topic.leaders))
	pos.initialPartitions = uint16(initialPartitions)
	if pos.offset < 0 {
		pos.epochPlusOne = 0
	}
	// Starting at the group's offset skips the earlier messages, so a downstream role with state would compute its results
	// from only part of the topic. That is an error if those would overwrite complete results, and otherwise a warning.
	if err == nil && pos.offset > 0 {
		err = s.tap.checkDownstreamState()
	}
	if err != nil || pos.offset >= 0 {
		return pos, err
	}
	if s.tap.cfg.Since > 0 {
		pos.offset, err = s.offsetForStartTime(ctx, partition)
		return pos, err
	}
	target := int64(offsetStart)
	if s.tap.cfg.Latest && !s.tap.topicAddedLater.Load() && int(partition) < initialPartitions {
		target = offsetEnd
	}
	pos.offset, err = s.lookupOffset(ctx, partition, target)
	return pos, err
}
