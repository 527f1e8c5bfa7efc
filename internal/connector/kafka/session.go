package kafka

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"weir/internal/base/wait"
)

// session is the one client that all readers of a tap share on a node. It lives while somebody uses it.
type session struct {
	tap          *Tap
	client       *kgo.Client
	decompressor kgo.Decompressor
	stop         context.CancelFunc // ends the client's context, and so the goroutines
	goroutines   sync.WaitGroup

	describing turn
	described  *metadata // the last answer, or
	failure    error     // why there was none; describing guards both
	failed     time.Time

	committing turn
	complaint  string // why the last commit failed; committing guards it

	mu      sync.Mutex
	id      uint64            // of the topic, in the last answer
	queues  map[int32][]*want // by broker; one that has an entry has a goroutine
	held    int               // bytes that were fetched, and that readers have yet to finish
	room    chan struct{}     // closed when held falls; nil: nobody waits
	offsets map[int32]*offset // for the group, by partition
}

// turn is a lock that may be held during a request, since a context ends the wait for it.
type turn chan struct{}

func (t turn) take(ctx context.Context) error { return wait.Acquire(ctx, t) }
func (t turn) give()                          { <-t }

// acquire returns the session, which the caller must release.
func (t *Tap) acquire() (*session, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.session == nil {
		ctx, stop := context.WithCancel(context.Background()) // it outlives the call that begins it
		client, err := t.client(kgo.WithContext(ctx), kgo.RequestRetries(2))
		if err != nil {
			stop()
			return nil, err
		}
		s := &session{
			tap: t, client: client, stop: stop, decompressor: client.OptValue(kgo.WithDecompressor).(kgo.Decompressor),
			describing: make(turn, 1), committing: make(turn, 1), queues: make(map[int32][]*want), offsets: make(map[int32]*offset),
		}
		if t.cfg.Group != "" {
			s.goroutines.Go(func() { s.commitAlways(ctx) }) // ended by stop
		}
		t.session = s
	}
	t.users++
	return t.session, nil
}

// release ends the session after its last user.
func (t *Tap) release() {
	t.mu.Lock()
	s := t.session
	t.users--
	last := t.users == 0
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

// with lends the session to a function.
func (t *Tap) with(use func(*session) error) error {
	s, err := t.acquire()
	if err != nil {
		return err
	}
	defer t.release()
	return use(s)
}

// metadata returns what the brokers have said of the topic after a time. Callers that wait at the same time share a request.
func (s *session) metadata(ctx context.Context, since time.Time) (*metadata, error) {
	called := time.Now()
	if err := s.describing.take(ctx); err != nil {
		return nil, err
	}
	defer s.describing.give()
	if s.described != nil && !s.described.asked.Before(since) {
		return s.described, nil
	}
	if s.failed.After(called) {
		return nil, s.failure
	}
	m, err := describe(ctx, s.client, s.tap.topic)
	if err != nil {
		if ctx.Err() == nil {
			s.failure, s.failed = err, time.Now()
		}
		return nil, err
	}
	s.described = m
	s.mu.Lock()
	defer s.mu.Unlock()
	s.id = m.id()
	return m, nil
}

// offset returns the offset of a place in a partition.
func (s *session) offset(ctx context.Context, partition int32, place int64) (int64, error) {
	offsets, err := listOffsets(ctx, s.client, s.tap.topic, place, partition)
	return offsets[partition], err
}

// offsetSince returns the offset of the first record that is not older than the tap's time, or else the end.
func (s *session) offsetSince(ctx context.Context, partition int32) (int64, error) {
	end, err := s.offset(ctx, partition, offsetEnd) // This comes first, so that no record slips between the two answers.
	if err != nil {
		return 0, err
	}
	offset, err := s.offset(ctx, partition, s.tap.cfg.Since)
	if offset < 0 {
		offset = end
	}
	return offset, err
}

// beginning returns where a partition begins that has no position. One that was added to the topic begins at its start whatever the
// settings are, since all its records came after the tap began.
func (s *session) beginning(ctx context.Context, partition int32, topic *metadata) (at mark, err error) {
	at = mark{cut: s.tap.cut(), id: topic.id()}
	at.offset, at.epoch, err = s.committed(ctx, partition)
	width := s.tap.narrow(len(topic.leaders))
	at.width = uint16(width)
	if at.offset < 0 || s.tap.older.Load() { // An older node cannot read a mark with an epoch.
		at.epoch = 0
	}
	if err == nil && at.offset > 0 {
		err = s.tap.checkSkipped()
	}
	if err != nil || at.offset >= 0 {
		return at, err
	}
	if s.tap.cfg.Since > 0 {
		at.offset, err = s.offsetSince(ctx, partition)
		return at, err
	}
	place := int64(offsetStart)
	if s.tap.cfg.Latest && !s.tap.later.Load() && int(partition) < width {
		place = offsetEnd
	}
	at.offset, err = s.offset(ctx, partition, place)
	return at, err
}
