package s3

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	sdk "github.com/aws/aws-sdk-go-v2/service/s3"

	"weir/internal/base/wait"
	"weir/internal/connector/file/read"
	"weir/internal/urltemplate"
)

const (
	// silenceMax is how long a store may send nothing before the request is made again.
	silenceMax = 10 * time.Second
	// pauseMin and pauseMax bound the pauses between two tries.
	pauseMin = 50 * time.Millisecond
	pauseMax = 2 * time.Second
)

// Store is the read.Store of a client. Its paths are addresses.
type Store struct {
	client  *Client
	log     *slog.Logger
	silence time.Duration

	waiting atomic.Int64 // requests that are being retried
	why     atomic.Pointer[error]
}

// NewStore returns a store that logs when it begins and ends to retry.
func NewStore(c *Client, log *slog.Logger) *Store {
	return &Store{client: c, log: log, silence: silenceMax}
}

// Away implements read.Store.
func (s *Store) Away() error {
	if why := s.why.Load(); why != nil && s.waiting.Load() > 0 {
		return *why
	}
	return nil
}

// retry calls try until it succeeds, its error lasts, or ctx ends. The first retry is quiet: stores close idle connections.
func (s *Store) retry(ctx context.Context, at Address, try func() error) error {
	pause := wait.Backoff{Min: pauseMin, Max: pauseMax}
	for tries := 1; ; tries++ {
		err := try()
		if err == nil || errors.Is(err, read.ErrReplaced) {
			return err
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		why := s.client.ExplainError(err, at)
		if IsPermanent(why) {
			return why
		}
		if s.why.Store(&why); tries == 2 {
			if s.waiting.Add(1) == 1 {
				s.log.Warn("the object store is away, retrying", "err", why)
			}
			defer s.waiting.Add(-1)
		}
		if err := wait.Sleep(ctx, pause.Next()); err != nil {
			return err
		}
	}
}

// watchdog ends a request if the store is silent while somebody waits for it.
func (s *Store) watchdog(ctx context.Context) *watchdog {
	return newWatchdog(ctx, s.silence, fmt.Errorf("it has sent nothing for %v", s.silence))
}

// List implements read.Store. A listing that breaks goes on behind its last key.
func (s *Store) List(ctx context.Context, prefix string, deep bool, each func(read.Object) bool) error {
	at, err := urltemplate.ParseS3(prefix)
	if err != nil {
		return err
	}
	l := &listing{prefix: at, deep: deep}
	return s.retry(ctx, at, func() error { return s.list(ctx, l, each) })
}

// list tries once to read the rest of a listing.
func (s *Store) list(ctx context.Context, l *listing, each func(read.Object) bool) error {
	w := s.watchdog(ctx)
	return w.end(s.client.list(w.ctx, l, w.extend, func(_ string, o read.Object) bool { return each(o) }))
}

// Stat implements read.Store.
func (s *Store) Stat(ctx context.Context, path string) (o read.Object, err error) {
	at, err := urltemplate.ParseS3(path)
	if err != nil {
		return o, err
	}
	err = s.retry(ctx, at, func() error {
		w := s.watchdog(ctx)
		return w.end(s.client.call(w.ctx, at.Bucket, func(signed option) error {
			head, err := s.client.api.HeadObject(w.ctx, &sdk.HeadObjectInput{Bucket: &at.Bucket, Key: &at.Key}, signed)
			if err == nil {
				o = objectOf(at, head.ContentLength, head.LastModified, head.ETag)
			}
			return err
		}))
	})
	return o, err
}
