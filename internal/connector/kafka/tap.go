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
	"weir/stream"
)

// TapConfig says which topic a tap reads, and how. Topic is needed.
type TapConfig struct {
	TapSettings
	NoCommit   bool // the group gets no offsets, since an ack does not make a record safe
	Blocks     bool // a record has many values as lines, and no key or headers; Files and Origin do not go with it
	Files      bool // each value is a whole file; false: it is text
	Origin     bool // records have the headers host, path and line
	SkipBlank  bool // blank values and tombstones are passed over
	Tombstones bool // SkipBlank does not apply to tombstones
	Documents  bool // each JSON document becomes one line
	Meta       bool // records have the header brokermsg.HeaderMessages
	AnyRecords bool // with Blocks: a block may as well have a single value

	Counted   connector.Counted // says which roles downstream have state
	RecordMax int               // bytes of a value; 0 = stream.RecordBytesMax
	Log       *slog.Logger      // nil = discard
}

// Tap reads the committed records of a topic. Each partition of the topic is one of the tap, named TOPIC/NUMBER. The tap waits for brokers
// that are away; brokers that refuse it are a *stream.ConfigError. Its methods may be called concurrently.
type Tap struct {
	*dialer
	cfg TapConfig

	emitting turn // see streak; the taps of several topics share it

	older     atomic.Bool // a release before 0.4.0 may read the positions
	policy    sync.Once   // asks whether the topic is compacted
	skipped   sync.Once   // warns of lines before the group's offsets
	compacted atomic.Bool
	later     atomic.Bool   // the topic came after the group had begun to read others of the same tap
	missing   atomic.Bool   // the brokers have denied the topic since it was first listed
	id        atomic.Uint64 // of the topic, when its partitions were last named

	mu       sync.Mutex
	session  *session // nil: nobody uses one
	users    int
	width    int              // the fewest partitions that the topic is known to have had; 0: not known yet
	ends     map[int32]int64  // of the partitions that were opened, with UntilEnd
	troubles map[int32]string // why partitions wait; listing stands for Partitions
	bounds   *bounds          // the last that Lag has asked for
}

// These stand for a partition in Tap.troubles.
const (
	listing = -1 // Partitions waits.
	crowded = -2 // Too many topics match.
)

// NewTap makes a tap, which does not connect yet.
func NewTap(cfg TapConfig) (*Tap, error) {
	d, err := newDialer(cfg.KafkaTopic)
	if err != nil {
		return nil, err
	}
	cfg.Log, cfg.RecordMax = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)), cmp.Or(cfg.RecordMax, stream.RecordBytesMax)
	if cfg.NoCommit && cfg.Group != "" {
		cfg.Log.Warn("offsets are not committed to the group: a role downstream keeps its input only as long as the run", "group", cfg.Group,
			"topic", cfg.Topic, "remedy", "use --data-dir")
	}
	return &Tap{dialer: d, cfg: cfg, emitting: make(turn, 1), ends: make(map[int32]int64), troubles: make(map[int32]string)}, nil
}

// sibling returns a tap of another topic at the same brokers.
func (t *Tap) sibling(cfg TapConfig) *Tap {
	d := *t.dialer
	d.topic = cfg.Topic
	d.name = fmt.Sprintf("kafka at %s, topic %s", strings.Join(cfg.Brokers, ","), cfg.Topic)
	return &Tap{dialer: &d, cfg: cfg, emitting: t.emitting, ends: make(map[int32]int64), troubles: make(map[int32]string)}
}

// Shared implements stream.SharedTap.
func (t *Tap) Shared() bool { return true }

// Conform keeps the positions in the form that older nodes of the role can read.
func (t *Tap) Conform(_ []string, older bool) { t.older.Store(older) }

// Partitions waits until the brokers say which partitions the topic has. A topic that was deleted while the tap ran has none.
func (t *Tap) Partitions(ctx context.Context) (names []string, err error) {
	var m *metadata
	err = t.insist(ctx, listing, func() (err error) {
		t.mu.Lock()
		listed, reads := t.width > 0, t.session != nil
		t.mu.Unlock()
		switch {
		case listed && reads:
			err = t.with(func(s *session) (err error) { m, err = s.metadata(ctx, time.Now()); return err })
		case listed && t.Grows():
			m, err = t.probeOnce(ctx)
		default:
			m, err = t.probe(ctx)
		}
		if listed && t.Grows() && errors.Is(err, kerr.UnknownTopicOrPartition) {
			return nil
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	t.missing.Store(m == nil)
	if m == nil {
		return nil, nil
	}
	if t.cfg.Blocks && t.cfg.AnyRecords && !t.older.Load() {
		t.policy.Do(func() { t.askPolicy(ctx) })
	}
	t.id.Store(m.id())
	t.narrow(len(m.leaders))
	for i := range m.leaders {
		names = append(names, t.topic+"/"+strconv.Itoa(i))
	}
	return names, nil
}

// Grows implements stream.GrowingTap.
func (t *Tap) Grows() bool { return !t.cfg.UntilEnd }

// Beside implements stream.GrowingTap.
func (t *Tap) Beside(at stream.Position) {
	if m, ok := parseMark(at); ok && m.width > 0 {
		t.narrow(int(m.width))
	}
}

// narrow notes that the topic has had so many partitions, and returns the fewest that it has had.
func (t *Tap) narrow(width int) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.width = min(cmp.Or(t.width, width), width)
	return t.width
}

// number returns the number of a partition.
func (t *Tap) number(partition string) (int32, error) {
	digits, ours := strings.CutPrefix(partition, t.topic+"/")
	n, err := strconv.ParseUint(digits, 10, 31)
	if !ours || err != nil {
		return 0, fmt.Errorf("%s: it has no partition %s", t.name, partition)
	}
	return int32(n), nil
}

// Open does not wait for the brokers: the reader does.
func (t *Tap) Open(ctx context.Context, partition string, after stream.Position) (stream.Reader, error) {
	return beyond{t, nil}.Open(ctx, partition, after)
}

// Again implements stream.Comparer. The first position of a generation is the place where it begins, so the reader begins there again.
func (t *Tap) Again(ctx context.Context, partition string, first stream.Position) (stream.Reader, error) {
	r, err := t.Open(ctx, partition, first)
	if err == nil {
		r.(*reader).pinned = false
	}
	return r, err
}

// Beyond implements stream.RereadTap.
func (t *Tap) Beyond(ledger []byte) stream.Tap { return beyond{t, ledger} }

// beyond is a tap whose partitions begin at the mark in a ledger.
type beyond struct {
	*Tap
	ledger []byte
}

func (t beyond) Open(_ context.Context, partition string, after stream.Position) (stream.Reader, error) {
	n, err := t.number(partition)
	if err != nil {
		return nil, err
	}
	r := &reader{tap: t.Tap, partition: n, end: endless, header: make(map[string]string), left: make(chan struct{}, 1)}
	r.at, r.pinned = parseMark(after)
	switch r.placed, r.resumed = r.pinned, r.pinned; {
	case len(after) == 0:
		r.at, r.placed = parseMark(t.ledger)
		r.at.last, r.at.cut = false, t.cut()
	case !r.pinned:
		return nil, fmt.Errorf("%s: the position is that of another tap: %w", t.name, stream.ErrReset)
	case r.at.last, !t.continues(r.at.cut):
		return nil, resetAt(r.at.offset)
	}
	if r.session, err = t.acquire(); err != nil {
		return nil, err
	}
	return r, nil
}

// Ledger implements stream.RereadTap.
func (t *Tap) Ledger(_ context.Context, _ string, ledger []byte, at stream.Position) ([]byte, error) {
	if _, ok := parseMark(at); ok {
		return slices.Clone(at), nil
	}
	return ledger, nil
}

// Unread implements stream.RereadTap. Without UntilEnd it is the reader that waits for records.
func (t *Tap) Unread(ctx context.Context, partition string, ledger []byte) (unread bool, err error) {
	at, ok := parseMark(ledger)
	n, err := t.number(partition)
	if err != nil || !ok || !t.cfg.UntilEnd {
		return true, err
	}
	err = t.with(func(s *session) error {
		return t.insist(ctx, n, func() error {
			m, err := s.metadata(ctx, time.Now())
			if err != nil || int(n) >= len(m.leaders) {
				return err
			}
			end, err := s.offset(ctx, n, offsetEnd)
			if err == nil && end == at.offset && at.of(m) {
				end, err = s.validUpTo(ctx, m, n, at)
			}
			unread = end != at.offset || !at.of(m)
			return err
		})
	})
	return unread, err
}

// Input implements stream.RereadTap. A partition has no files, but it must not look like one of another tap.
func (t *Tap) Input(partition string) stream.Input {
	_, err := t.number(partition)
	return stream.Input{Watched: err == nil && !t.cfg.UntilEnd, Several: err == nil && t.cfg.UntilEnd}
}

// Waits says why the tap waits for the brokers; "": it does not.
func (t *Tap) Waits() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.troubles) == 0 {
		return ""
	}
	return t.troubles[slices.Min(slices.Collect(maps.Keys(t.troubles)))]
}

// insist calls do until it succeeds, the brokers refuse it, or ctx is done. From the second failure on, Waits says why: a single one is
// the normal way to learn of a new leader.
func (t *Tap) insist(ctx context.Context, partition int32, do func() error) error {
	for pause, fails := (wait.Backoff{Min: retryMin, Max: retryMax}), 1; ; fails++ {
		began := time.Now()
		err := do()
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case partition != listing && t.cfg.UntilEnd && (hungUp(err) || errors.Is(err, kerr.UnknownTopicOrPartition)):
			if _, refusal := t.probe(ctx); isRefusal(refusal) { // one pass does not wait for a topic that is gone
				err = refusal
			}
		}
		if err = t.judge(err); isRefusal(err) {
			return err
		}
		if fails == 1 {
			defer t.trouble(partition, nil)
		}
		if fails > 1 || time.Since(began) > time.Second {
			t.trouble(partition, err)
		}
		if err := wait.Sleep(ctx, pause.Next()); err != nil {
			return err
		}
	}
}

// trouble notes why a partition waits; nil: it does not. The log gets one line for all partitions.
func (t *Tap) trouble(partition int32, why error) {
	t.mu.Lock()
	before := len(t.troubles)
	if delete(t.troubles, partition); why != nil {
		t.troubles[partition] = why.Error()
	}
	now := len(t.troubles)
	t.mu.Unlock()
	if before == 0 && now > 0 {
		t.cfg.Log.Warn("tap waits", "err", why)
	} else if before > 0 && now == 0 {
		t.cfg.Log.Info("tap no longer waits", "topic", t.topic)
	}
}
