package s3

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync/atomic"
	"time"

	sdk "github.com/aws/aws-sdk-go-v2/service/s3"

	"weir/internal/base/wait"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/expr/urltemplate"
	"weir/internal/ship/largefile"
)

const (
	// defaultStallTimeout is how long the server may send nothing before the request is retried.
	defaultStallTimeout = 10 * time.Second
	// minRetryDelay and maxRetryDelay bound the backoff between two attempts.
	minRetryDelay = 50 * time.Millisecond
	maxRetryDelay = 2 * time.Second
)

// Store implements read.Store, through which the S3 tap lists and downloads objects. Its paths have the form
// s3://BUCKET/KEY. It retries transient errors until the context is done, and is safe for concurrent use.
type Store struct {
	client       *Client
	log          *slog.Logger
	stallTimeout time.Duration // defaultStallTimeout, except in tests

	retryingCount atomic.Int64          // requests that have failed at least twice and are still being retried
	lastErr       atomic.Pointer[error] // latest transient error
}

// NewStore returns a Store that logs a warning when the S3 server becomes unavailable.
func NewStore(c *Client, log *slog.Logger) *Store {
	return &Store{client: c, log: log, stallTimeout: defaultStallTimeout}
}

// Away reports an outage: it returns the error that is being retried, or nil if the server is available. It implements
// read.Store.
func (s *Store) Away() error {
	if lastErr := s.lastErr.Load(); lastErr != nil && s.retryingCount.Load() > 0 {
		return *lastErr
	}
	return nil
}

// retry calls attempt until it succeeds, fails permanently, or ctx is done. A single failure does not count as an outage,
// because servers routinely close idle connections. From the second failure until retry returns, Away reports one.
func (s *Store) retry(ctx context.Context, addr Address, attempt func() error) error {
	backoff := wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}
	for attempts := 1; ; attempts++ {
		err := attempt()
		if err == nil || errors.Is(err, filelist.ErrReplaced) { // The object has changed since it was listed, which the caller handles.
			return err
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		explained := s.client.ExplainError(err, addr)
		if IsPermanent(explained) {
			return explained
		}
		if s.lastErr.Store(&explained); attempts == 2 {
			if s.retryingCount.Add(1) == 1 {
				s.log.Warn("the object store is unreachable, retrying", "err", explained)
			}
			defer s.retryingCount.Add(-1)
		}
		if err := wait.Sleep(ctx, backoff.Next()); err != nil {
			return err
		}
	}
}

// startWatchdog returns a watchdog whose context, w.ctx, is canceled if the server sends nothing for stallTimeout. The
// caller passes the request's error through w.finish, which stops the watchdog, and names the stall if there was one.
func (s *Store) startWatchdog(ctx context.Context) *watchdog {
	return newWatchdog(ctx, s.stallTimeout, fmt.Errorf("it has sent nothing for %v", s.stallTimeout))
}

// List implements read.Store. If a listing is interrupted, it resumes after the last key that it returned.
func (s *Store) List(ctx context.Context, prefix string, recursive bool, yield func(filelist.Object) bool) error {
	addr, err := urltemplate.ParseS3(prefix)
	if err != nil {
		return err
	}
	l := &listCursor{prefix: addr, recursive: recursive}
	return s.retry(ctx, addr, func() error { return s.listOnce(ctx, l, yield) })
}

// listOnce makes one attempt to read the rest of a listing.
func (s *Store) listOnce(ctx context.Context, l *listCursor, yield func(filelist.Object) bool) error {
	w := s.startWatchdog(ctx)
	return w.stop(s.client.listObjects(w.ctx, l, w.resetTimer, func(_ string, o filelist.Object) bool { return yield(o) }))
}

// Stat implements read.Store.
func (s *Store) Stat(ctx context.Context, path string) (o filelist.Object, err error) {
	addr, err := urltemplate.ParseS3(path)
	if err != nil {
		return o, err
	}
	err = s.retry(ctx, addr, func() error {
		w := s.startWatchdog(ctx)
		return w.stop(s.client.callInBucketRegion(w.ctx, addr.Bucket, func(regionOption signingOption) error {
			head, err := s.client.api.HeadObject(w.ctx, &sdk.HeadObjectInput{Bucket: &addr.Bucket, Key: &addr.Key}, regionOption)
			if err == nil {
				o = newObjectInfo(addr, head.ContentLength, head.LastModified, head.ETag)
			}
			return err
		}))
	})
	return o, err
}

// loadTimeout limits LoadObject, which would otherwise retry throughout an outage. The node that asks has given up by then.
const loadTimeout = 30 * time.Second

// LoadObject implements largefile.ObjectStore. Like the tap, it takes the new version of an object that has been replaced.
func (s *Store) LoadObject(ctx context.Context, path string, maxBytes int64) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	// The first response determines the version.
	object := &objectReaderAt{ctx: ctx, nextOffset: -1, open: func(offset int64) filelist.Download { return s.Open(filelist.Object{Path: path}, offset) }}
	defer object.close()
	content, err := io.ReadAll(io.NewSectionReader(object, 0, maxBytes+1))
	switch {
	case IsPermanent(err):
		return nil, largefile.Unreadable(err)
	case int64(len(content)) > maxBytes:
		return nil, largefile.Unreadable(errors.New("it has more bytes than record-max, and than its listing says: raise record-max"))
	}
	return content, err
}
