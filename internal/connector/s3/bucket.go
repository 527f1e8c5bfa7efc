package s3

import (
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"mime"
	"net"
	"net/http"
	"path"
	"slices"
	"time"

	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	sdk "github.com/aws/aws-sdk-go-v2/service/s3"

	"weir/internal/connector/file/read"
	"weir/internal/urltemplate"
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
	// ErrKeyExists says that the key has an object already.
	ErrKeyExists = errors.New("the key is taken")
	// ErrObjectRejected is wrapped by the sentence about an object whose size or key the store does not take.
	ErrObjectRejected = errors.New("the store does not take the object")
)

// Bucket makes the requests of a sink, each once and within a time limit. Its errors are a stream.Retry or a *stream.ConfigError, unless
// its context has ended or a method names others. Any goroutine may use it.
type Bucket struct {
	Client *Client
	Name   string
	Own    bool // No other node writes the same keys.
}

// Upload is an object to be stored.
type Upload struct {
	Key     string
	Body    [][]byte          // in pieces, so that it grows without being copied
	Meta    map[string]string // The names are in the canonical form of HTTP headers.
	Replace bool              // Without it, an object that has the key stays, and the error is ErrKeyExists.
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
	case len(u.Key) > urltemplate.MaxS3KeyBytes:
		return refusal{fmt.Sprintf("the key of %.80s… has %d bytes, and S3 takes at most %d", at, len(u.Key), urltemplate.MaxS3KeyBytes), ErrObjectRejected}
	case size > urltemplate.MaxS3PutBytes:
		return refusal{fmt.Sprintf("%s would have %d bytes, and S3 takes at most 5 GiB in one request", at, size), ErrObjectRejected}
	}
	in := sdk.PutObjectInput{
		Bucket: &b.Name, Key: &u.Key, Metadata: u.Meta, ContentType: optional(mime.TypeByExtension(path.Ext(u.Key))),
		ContentLength: &size, ContentMD5: new(base64.StdEncoding.EncodeToString(sum.Sum(nil))),
	}
	if u.Replace {
		return b.send(ctx, in, u.Body)
	}
	return b.create(ctx, in, u.Body)
}

// errUnconditional says that the store refuses an upload with If-None-Match.
var errUnconditional = errors.New("the store has no conditional uploads, so nodes could replace each other's objects: put {node} in the address")

// create stores an object unless its key is taken. If the store cannot check that, create looks first, which is safe only for one writer.
func (b Bucket) create(ctx context.Context, in sdk.PutObjectInput, body [][]byte) error {
	if !b.Client.unconditional.Load() {
		conditional := in
		conditional.IfNoneMatch = new("*")
		if err := b.send(ctx, conditional, body); !b.Own || !errors.Is(err, errUnconditional) {
			return err
		}
		b.Client.unconditional.Store(true)
	}
	if there, err := b.GetMetadata(ctx, *in.Key); err != nil || there != nil {
		return cmp.Or(err, ErrKeyExists)
	}
	return b.send(ctx, in, body)
}

// send makes the request of an upload.
func (b Bucket) send(ctx context.Context, in sdk.PutObjectInput, body [][]byte) error {
	at := Address{Bucket: b.Name, Key: *in.Key}
	ctx, limit := timeLimit(ctx, uploadWait)
	defer limit.end(nil)
	err := b.Client.call(ctx, b.Name, func(signed option) error {
		in.Body = io.TeeReader(new(net.Buffers(slices.Clone(body))), limit)
		_, err := b.Client.api.PutObject(ctx, &in, signed, sdk.WithAPIOptions(v4.SwapComputePayloadSHA256ForUnsignedPayloadMiddleware))
		return err
	})
	switch answer := answerOf(err); {
	case in.IfNoneMatch != nil && (answer.status == http.StatusNotImplemented || answer.code == "NotImplemented"):
		return &stream.ConfigError{Err: errUnconditional}
	case answer.status == http.StatusPreconditionFailed:
		return ErrKeyExists
	case answer.code == "EntityTooLarge", answer.status == http.StatusRequestEntityTooLarge:
		return refusal{fmt.Sprintf("%s would have %d bytes, which is above the store's limit", at, *in.ContentLength), ErrObjectRejected}
	case answer.code == "KeyTooLongError", answer.code == "XMinioInvalidObjectName", answer.code == "XMinioInvalidResourceName",
		answer.code == "XMinioObjectExistsAsDirectory", answer.code == "XMinioParentIsObject":
		return refusal{fmt.Sprintf("no object can be called %s (%s)", at, answer.code), ErrObjectRejected}
	case answer.code == "BadDigest":
		return stream.Retry(0, fmt.Errorf("%s was damaged on its way to the store", at))
	}
	return b.judge(ctx, err, at.Key)
}

// GetMetadata returns the metadata of an object; nil: there is no such object. It asks by GET, since the answer to a HEAD has no reason for an error.
func (b Bucket) GetMetadata(ctx context.Context, key string) (map[string]string, error) {
	ctx, limit := timeLimit(ctx, answerWait)
	defer limit.end(nil)
	out, err := b.Client.get(ctx, &sdk.GetObjectInput{Bucket: &b.Name, Key: &key})
	if err = b.judge(ctx, err, key); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	_ = out.Body.Close() // Nothing of it is needed.
	meta := make(map[string]string)
	for name, value := range out.Metadata {
		meta[http.CanonicalHeaderKey(name)] = value
	}
	return meta, nil
}

// ListKeys calls more for the keys with a prefix that come after a key, in ascending order, until it returns false.
func (b Bucket) ListKeys(ctx context.Context, prefix, after string, more func(key string) bool) error {
	return b.objects(ctx, prefix, after, func(key string, _ read.Object) bool { return more(key) })
}

// objects is Keys with what the listing says of each object.
func (b Bucket) objects(ctx context.Context, prefix, after string, more func(key string, o read.Object) bool) error {
	ctx, limit := timeLimit(ctx, answerWait)
	defer limit.end(nil)
	l := &listing{prefix: Address{Bucket: b.Name, Key: prefix}, deep: true, after: after}
	err := b.Client.list(ctx, l, limit.extend, more)
	return b.judge(ctx, err, prefix)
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
	if err = b.Client.ExplainError(err, Address{Bucket: b.Name, Key: key}); IsPermanent(err) {
		return err
	}
	return stream.Retry(0, err)
}

var errTimedOut = errors.New("the request timed out")

// timeLimit returns the context of a request, which ends with errTimedOut if that makes no progress.
func timeLimit(ctx context.Context, limit time.Duration) (context.Context, *watchdog) {
	w := newWatchdog(ctx, limit, fmt.Errorf("%w after %v", errTimedOut, limit))
	return w.ctx, w
}
