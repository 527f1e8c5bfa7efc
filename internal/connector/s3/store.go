package s3

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"

	"weir/internal/base/wait"
	"weir/internal/connector/file/read"
)

const (
	// silenceMax is how long a store may send nothing before the request is made again.
	silenceMax = 10 * time.Second
	// pauseMin and pauseMax bound the pauses between two tries.
	pauseMin = 50 * time.Millisecond
	pauseMax = 2 * time.Second
	// requestBytes is the most that one request asks for. Each checks that the object is still the same, and costs a round trip. Two cover
	// a range of a tap with the end of its last line.
	requestBytes = 32<<20 + 32<<10
	// checkAfter is how long the last request may have lasted before one more checks that the object is still the same.
	checkAfter = time.Second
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
		why := s.client.Explain(err, at)
		if Lasts(why) {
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
type watchdog struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	timer  *time.Timer
}

func (s *Store) watchdog(ctx context.Context) *watchdog {
	w := new(watchdog)
	w.ctx, w.cancel = context.WithCancelCause(ctx)
	w.timer = time.AfterFunc(s.silence, func() { w.cancel(fmt.Errorf("it has sent nothing for %v", s.silence)) })
	return w
}

// end ends the request, and returns why it has failed. The library takes the end of its context for the end of a listing.
func (w *watchdog) end(err error) error {
	if w.timer.Stop(); w.ctx.Err() != nil {
		err = context.Cause(w.ctx)
	}
	w.cancel(nil)
	return err
}

// List implements read.Store. A listing that breaks goes on behind its last key.
func (s *Store) List(ctx context.Context, prefix string, deep bool, each func(read.Object) bool) error {
	at, err := Parse(prefix)
	if err != nil {
		return err
	}
	opt := minio.ListObjectsOptions{Prefix: at.Key, Recursive: deep, FetchOwner: new(false)}
	return s.retry(ctx, at, func() error {
		w := s.watchdog(ctx)
		for info := range s.client.ListObjectsIter(w.ctx, at.Bucket, opt) {
			if w.timer.Reset(s.silence); info.Err != nil {
				return w.end(info.Err)
			}
			if info.LastModified.IsZero() && strings.HasSuffix(info.Key, "/") { // it is a common prefix
				continue
			}
			if opt.StartAfter = info.Key; !each(objectOf(Address{Bucket: at.Bucket, Key: info.Key}, info)) {
				break
			}
		}
		return w.end(nil)
	})
}

// Stat implements read.Store.
func (s *Store) Stat(ctx context.Context, path string) (o read.Object, err error) {
	at, err := Parse(path)
	if err != nil {
		return o, err
	}
	err = s.retry(ctx, at, func() error {
		w := s.watchdog(ctx)
		info, err := s.client.StatObject(w.ctx, at.Bucket, at.Key, minio.StatObjectOptions{})
		o = objectOf(at, info)
		return w.end(err)
	})
	return o, err
}

func objectOf(at Address, info minio.ObjectInfo) read.Object {
	return read.Object{Path: at.String(), Size: info.Size, Written: info.LastModified, Version: info.ETag}
}

// Open implements read.Store.
func (s *Store) Open(o read.Object, offset int64) read.Download {
	at, _ := Parse(o.Path) // the store has made it
	return &download{store: s, object: o, at: at, offset: offset}
}

// download reads an object in requests of requestBytes. One that breaks is made again from the first byte that is missing.
type download struct {
	store  *Store
	object read.Object
	at     Address
	offset int64

	dog   *watchdog // nil: no request is open
	body  io.ReadCloser
	end   int64     // of the request
	asked time.Time // when it was made; zero: there is nothing to check at the end
}

func (d *download) Read(ctx context.Context, p []byte) (n int, err error) {
	if d.offset >= d.object.Size {
		return 0, d.check(ctx)
	}
	err = d.store.retry(ctx, d.at, func() (err error) {
		n, err = d.try(ctx, p)
		return err
	})
	return n, err
}

// check returns io.EOF unless the object was replaced during a long request, which goes on with the old version.
func (d *download) check(ctx context.Context) error {
	if !d.asked.IsZero() && time.Since(d.asked) > checkAfter {
		switch now, err := d.store.Stat(ctx, d.object.Path); {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err == nil && d.other(now.Version): // an object may go once all of it is here
			return read.ErrReplaced
		}
	}
	d.asked = time.Time{}
	return io.EOF
}

func (d *download) other(version string) bool {
	return version != "" && d.object.Version != "" && version != d.object.Version
}

// try reads once. The request outlives ctx if that ends between two reads.
func (d *download) try(ctx context.Context, p []byte) (n int, err error) {
	if d.dog == nil {
		d.dog = d.store.watchdog(context.WithoutCancel(ctx))
	}
	dog := d.dog
	dog.timer.Reset(d.store.silence)
	defer dog.timer.Stop()
	defer context.AfterFunc(ctx, func() { dog.cancel(nil) })()
	if d.body == nil {
		err = d.request()
	}
	if err == nil {
		n, err = d.body.Read(p[:min(int64(len(p)), d.end-d.offset)])
		d.offset += int64(n)
	}
	if err != nil || d.offset == d.end {
		err = dog.end(err)
		d.Close()
	}
	if n > 0 {
		return n, nil
	}
	return 0, err
}

func (d *download) request() error {
	var opt minio.GetObjectOptions
	_ = opt.SetMatchETag(d.object.Version) // a store may have none
	d.end, d.asked = min(d.offset+requestBytes, d.object.Size), time.Now()
	if d.end-d.offset < d.object.Size {
		opt.Set("Range", fmt.Sprintf("bytes=%d-%d", d.offset, d.end-1))
	}
	body, info, header, err := d.store.client.GetObject(d.dog.ctx, d.at.Bucket, d.at.Key, opt)
	switch status := minio.ToErrorResponse(err).StatusCode; {
	case status == http.StatusPreconditionFailed, status == http.StatusRequestedRangeNotSatisfiable:
		return read.ErrReplaced
	case err != nil:
		return err
	}
	switch d.body = body; {
	case d.other(info.ETag): // the store ignores If-Match
		return read.ErrReplaced
	case header.Get("Content-Range") == "": // it sends all of the object
		d.end = d.object.Size
		_, err = io.CopyN(io.Discard, body, d.offset)
	}
	return err
}

func (d *download) Close() {
	if d.dog != nil {
		_ = d.dog.end(nil)
	}
	if d.body != nil {
		_ = d.body.Close() // it is only read
	}
	d.dog, d.body = nil, nil
}
