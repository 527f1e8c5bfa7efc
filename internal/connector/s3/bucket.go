package s3

import (
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"mime"
	"net"
	"net/http"
	"path"
	"slices"
	"time"

	"github.com/minio/minio-go/v7"

	"weir/internal/base/urls"
	"weir/stream"
)

const (
	// answerWait is how long a sink waits for the answer to a small request, and for each page of a listing.
	answerWait = 10 * time.Second
	// uploadWait is how long an upload may stand still. That includes the time in which the socket's buffer empties.
	uploadWait = 30 * time.Second
)

// Errors of Bucket.Put.
var (
	// ErrTaken says that the key has an object already.
	ErrTaken = errors.New("the key is taken")
	// ErrUnfit is wrapped by the sentence about an object whose size or key the store does not take.
	ErrUnfit = errors.New("the store does not take the object")
)

// Bucket makes the requests of a sink, each once and within a time limit. Its errors are a stream.Retry or a *stream.ConfigError, unless
// its context has ended or a method names others. Any goroutine may use it.
type Bucket struct {
	Client *Client
	Name   string
}

// Upload is an object to be stored.
type Upload struct {
	Key     string
	Body    [][]byte          // in pieces, so that it grows without being copied
	Meta    map[string]string // The names are in the canonical form of HTTP headers.
	Replace bool              // Without it, an object that has the key stays, and the error is ErrTaken.
}

// Put stores an object. After a Retry the store may have it nevertheless.
func (b Bucket) Put(ctx context.Context, u Upload) error {
	at := Address{Bucket: b.Name, Key: u.Key}
	sum, size := md5.New(), int64(0)
	for _, piece := range u.Body {
		sum.Write(piece)
		size += int64(len(piece))
	}
	switch {
	case len(u.Key) > urls.S3KeyMax:
		return refusal{fmt.Sprintf("the key of %.80s… has %d bytes, and S3 takes at most %d", at, len(u.Key), urls.S3KeyMax), ErrUnfit}
	case size > urls.S3PutMax:
		return refusal{fmt.Sprintf("%s would have %d bytes, and S3 takes at most 5 GiB in one request", at, size), ErrUnfit}
	}
	ctx, limit := newSinkTimer(ctx, uploadWait)
	defer limit.stop()
	opts := minio.PutObjectOptions{UserMetadata: u.Meta, ContentType: mime.TypeByExtension(path.Ext(u.Key)), Progress: limit, DisableContentSha256: true}
	if !u.Replace {
		opts.SetMatchETagExcept("*")
	}
	body := net.Buffers(slices.Clone(u.Body))
	_, err := b.Client.Core.PutObject(ctx, b.Name, u.Key, &body, size, base64.StdEncoding.EncodeToString(sum.Sum(nil)), "", opts)
	switch answer, _ := errors.AsType[minio.ErrorResponse](err); {
	case answer.StatusCode == http.StatusPreconditionFailed:
		return ErrTaken
	case answer.Code == "EntityTooLarge", answer.StatusCode == http.StatusRequestEntityTooLarge:
		return refusal{fmt.Sprintf("%s would have %d bytes, which is above the store's limit", at, size), ErrUnfit}
	case answer.Code == "KeyTooLongError", answer.Code == "XMinioInvalidObjectName", answer.Code == "XMinioInvalidResourceName",
		answer.Code == "XMinioObjectExistsAsDirectory", answer.Code == "XMinioParentIsObject":
		return refusal{fmt.Sprintf("no object can be called %s (%s)", at, answer.Code), ErrUnfit}
	case answer.Code == "BadDigest":
		return stream.Retry(0, fmt.Errorf("%s was damaged on its way to the store", at))
	}
	return b.judge(ctx, err, u.Key)
}

// Meta returns the metadata of an object; nil: there is no such object. It asks by GET, since the answer to a HEAD has no reason for an error.
func (b Bucket) Meta(ctx context.Context, key string) (map[string]string, error) {
	ctx, limit := newSinkTimer(ctx, answerWait)
	defer limit.stop()
	body, info, _, err := b.Client.Core.GetObject(ctx, b.Name, key, minio.GetObjectOptions{})
	if err = b.judge(ctx, err, key); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	_ = body.Close() // Nothing of it is needed.
	if info.UserMetadata == nil {
		return map[string]string{}, nil
	}
	return info.UserMetadata, nil
}

// Keys calls more for the keys with a prefix that come after a key, in ascending order, until it returns false.
func (b Bucket) Keys(ctx context.Context, prefix, after string, more func(key string) bool) error {
	ctx, limit := newSinkTimer(ctx, answerWait)
	defer limit.stop()
	for o := range b.Client.ListObjectsIter(ctx, b.Name, minio.ListObjectsOptions{Prefix: prefix, StartAfter: after, Recursive: true}) {
		if o.Err != nil {
			return b.judge(ctx, o.Err, prefix)
		}
		if limit.extend(); !more(o.Key) {
			return nil
		}
	}
	return b.judge(ctx, ctx.Err(), prefix) // The listing ends without an error when its context does.
}

// judge gives the error of a request its meaning for a sink.
func (b Bucket) judge(ctx context.Context, err error, key string) error {
	if err == nil {
		return nil
	}
	if cause := context.Cause(ctx); errors.Is(cause, errTimedOut) {
		err = cause
	} else if cause != nil {
		return cause
	}
	if err = b.Client.Explain(err, Address{Bucket: b.Name, Key: key}); Lasts(err) {
		return err
	}
	return stream.Retry(0, err)
}

var errTimedOut = errors.New("the request timed out")

// sinkTimer ends a request that makes no progress.
type sinkTimer struct {
	timer  *time.Timer
	wait   time.Duration
	cancel context.CancelCauseFunc
}

func newSinkTimer(ctx context.Context, wait time.Duration) (context.Context, *sinkTimer) {
	ctx, cancel := context.WithCancelCause(ctx)
	return ctx, &sinkTimer{time.AfterFunc(wait, func() { cancel(fmt.Errorf("%w after %v", errTimedOut, wait)) }), wait, cancel}
}

func (t *sinkTimer) extend() { t.timer.Reset(t.wait) }

// Read is how the client reports the bytes that it has sent.
func (t *sinkTimer) Read(p []byte) (int, error) {
	t.extend()
	return len(p), nil
}

func (t *sinkTimer) stop() {
	t.timer.Stop()
	t.cancel(nil)
}
