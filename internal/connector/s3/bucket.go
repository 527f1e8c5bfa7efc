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
	"maps"
	"mime"
	"net"
	"net/http"
	"path"
	"slices"
	"time"

	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	sdk "github.com/aws/aws-sdk-go-v2/service/s3"

	"weir/internal/connector/file/publish"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/expr/urltemplate"
	"weir/stream"
)

const (
	// responseTimeout is how long a sink waits for the response to a small request, and for each page of a listing.
	responseTimeout = 10 * time.Second
	// uploadStallTimeout is how long an upload may go without progress. That includes the time for the socket's send buffer
	// to drain.
	uploadStallTimeout = 30 * time.Second
)

// Errors of Bucket.Put.
var (
	// ErrKeyExists reports that an object with the key already exists.
	ErrKeyExists = errors.New("the key already exists")
	// ErrObjectRejected is wrapped by the error for an object whose size or key the store does not accept.
	ErrObjectRejected = errors.New("the store rejects the object")
)

// Bucket sends the requests of the S3 sinks. It attempts each request once, within a time limit, and leaves retries to
// the caller. It is safe for concurrent use.
//
// Its methods wrap a transient error with stream.Retry, and return a permanent one as a *stream.ConfigError. The
// exceptions are the error of a context that is done, and the errors that a method documents.
type Bucket struct {
	Client *Client
	Name   string
	Own    bool   // This node owns the keys that it writes: no other node writes them.
	Owner  string // if set, each object gets its publish.OwnerMark
}

// Upload is an object to be stored.
type Upload struct {
	Key     string
	Body    [][]byte          // in several slices, so that it can grow without being copied
	Meta    map[string]string // user metadata; the names are in the canonical form of HTTP headers
	Replace bool              // if false, an existing object is left alone and Put returns ErrKeyExists
}

// Put stores an object. If it returns a stream.Retry, the object may have been stored nevertheless.
func (b Bucket) Put(ctx context.Context, u Upload) error {
	addr := Address{Bucket: b.Name, Key: u.Key}
	sum, size := md5.New(), int64(0)
	for _, chunk := range u.Body {
		sum.Write(chunk)
		size += int64(len(chunk))
	}
	switch {
	case len(u.Key) > urltemplate.MaxS3KeyBytes:
		return rejectionError{fmt.Sprintf("the key of %.80s… has %d bytes, and S3 accepts at most %d", addr,
			len(u.Key), urltemplate.MaxS3KeyBytes), ErrObjectRejected}
	case size > urltemplate.MaxS3PutBytes:
		return rejectionError{fmt.Sprintf("%s would have %d bytes, and S3 accepts at most 5 GiB in one request", addr, size), ErrObjectRejected}
	}
	in := sdk.PutObjectInput{
		Bucket: &b.Name, Key: &u.Key, Metadata: b.withOwnerMark(u.Meta, u.Key, size), ContentType: nilIfEmpty(mime.TypeByExtension(path.Ext(u.Key))),
		ContentLength: &size, ContentMD5: new(base64.StdEncoding.EncodeToString(sum.Sum(nil))),
	}
	if u.Replace {
		return b.putOnce(ctx, in, u.Body)
	}
	return b.putIfAbsent(ctx, in, u.Body)
}

// withOwnerMark returns the user metadata for an object. size is negative if it is not known yet.
func (b Bucket) withOwnerMark(meta map[string]string, key string, size int64) map[string]string {
	if b.Owner == "" {
		return meta
	}
	marked := map[string]string{ownerMetadataKey: publish.OwnerMark(b.Owner, Address{Bucket: b.Name, Key: key}.String(), size)}
	maps.Copy(marked, meta)
	return marked
}

// errNoConditionalPut reports that the store does not support uploads with If-None-Match.
var errNoConditionalPut = errors.New("the store has no conditional uploads, so nodes could replace each other's objects: put {node} in the address")

// putIfAbsent stores an object unless its key exists. If the store lacks conditional uploads, it checks for the key
// in a separate request. That is safe only with a single writer, so it requires exclusive access (b.Own).
func (b Bucket) putIfAbsent(ctx context.Context, in sdk.PutObjectInput, body [][]byte) error {
	if !b.Client.lacksConditionalPut.Load() {
		conditional := in
		conditional.IfNoneMatch = new("*")
		if err := b.putOnce(ctx, conditional, body); !b.Own || !errors.Is(err, errNoConditionalPut) {
			return err
		}
		b.Client.lacksConditionalPut.Store(true)
	}
	if existing, err := b.GetMetadata(ctx, *in.Key); err != nil || existing != nil {
		return cmp.Or(err, ErrKeyExists)
	}
	return b.putOnce(ctx, in, body)
}

// putOnce sends one PutObject request, and translates the error responses that are specific to uploads.
func (b Bucket) putOnce(ctx context.Context, in sdk.PutObjectInput, body [][]byte) error {
	// The watchdog cancels ctx if the upload makes no progress.
	ctx, watchdog := withStallTimeout(ctx, uploadStallTimeout)
	defer watchdog.stop(nil)
	// callInBucketRegion supplies the option that signs the request for the bucket's AWS region.
	err := b.Client.callInBucketRegion(ctx, b.Name, func(signingOption signingOption) error {
		// Each read of the body counts as progress, and restarts the watchdog's timeout.
		in.Body = io.TeeReader(new(net.Buffers(slices.Clone(body))), watchdog)
		// The second option keeps the SDK from computing a SHA-256 hash of the body. ContentMD5 detects damage instead.
		_, err := b.Client.api.PutObject(ctx, &in, signingOption, sdk.WithAPIOptions(v4.SwapComputePayloadSHA256ForUnsignedPayloadMiddleware))
		return err
	})
	switch response := errorResponseOf(err); {
	case in.IfNoneMatch != nil && (response.status == http.StatusNotImplemented || response.code == "NotImplemented"):
		return &stream.ConfigError{Err: errNoConditionalPut}
	case response.status == http.StatusPreconditionFailed:
		return ErrKeyExists
	}
	return b.classifyUploadError(ctx, err, *in.Key, *in.ContentLength)
}

// classifyUploadError is classifyError for a request that uploads an object of the given size, or a part of it.
func (b Bucket) classifyUploadError(ctx context.Context, err error, key string, size int64) error {
	addr := Address{Bucket: b.Name, Key: key}
	switch response := errorResponseOf(err); {
	case response.code == "EntityTooLarge", response.status == http.StatusRequestEntityTooLarge:
		return rejectionError{fmt.Sprintf("%s would have %d bytes, which is above the store's limit", addr, size), ErrObjectRejected}
	case response.code == "KeyTooLongError", response.code == "XMinioInvalidObjectName", response.code == "XMinioInvalidResourceName",
		response.code == "XMinioObjectExistsAsDirectory", response.code == "XMinioParentIsObject":
		return rejectionError{fmt.Sprintf("invalid object name %s (%s)", addr, response.code), ErrObjectRejected}
	case response.code == "BadDigest":
		return stream.Retry(0, fmt.Errorf("%s was damaged on its way to the store", addr))
	}
	return b.classifyError(ctx, err, addr.Key)
}

// GetMetadata returns the user metadata of an object, or nil if the object does not exist. It uses GET, because an
// error response to HEAD has no body that gives the reason.
func (b Bucket) GetMetadata(ctx context.Context, key string) (map[string]string, error) {
	ctx, watchdog := withStallTimeout(ctx, responseTimeout)
	defer watchdog.stop(nil)
	out, err := b.Client.getObject(ctx, &sdk.GetObjectInput{Bucket: &b.Name, Key: &key})
	if err = b.classifyError(ctx, err, key); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	_ = out.Body.Close() // The body is not needed.
	return canonicalMetadata(out.Metadata), nil
}

func canonicalMetadata(received map[string]string) map[string]string {
	meta := make(map[string]string)
	for name, value := range received {
		meta[http.CanonicalHeaderKey(name)] = value
	}
	return meta
}

// ListKeys calls yield for each key that has the prefix and is greater than startAfter, in ascending order, until yield
// returns false.
func (b Bucket) ListKeys(ctx context.Context, prefix, startAfter string, yield func(key string) bool) error {
	return b.listObjects(ctx, prefix, startAfter, func(key string, _ filelist.Object) bool { return yield(key) })
}

// listObjects is like ListKeys, but also passes the size, time and version of each object.
func (b Bucket) listObjects(ctx context.Context, prefix, startAfter string, yield func(key string, o filelist.Object) bool) error {
	ctx, watchdog := withStallTimeout(ctx, responseTimeout)
	defer watchdog.stop(nil)
	l := &listCursor{prefix: Address{Bucket: b.Name, Key: prefix}, recursive: true, lastKey: startAfter}
	err := b.Client.listObjects(ctx, l, watchdog.resetTimer, yield)
	return b.classifyError(ctx, err, prefix)
}

// classifyError converts the error of a request to a stream.Retry if it is transient, and to a *stream.ConfigError if
// not.
func (b Bucket) classifyError(ctx context.Context, err error, key string) error {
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
	return stream.Retry(0, err) // with 0, the caller chooses the delay
}

var errTimedOut = errors.New("the request timed out")

// withStallTimeout returns a context for a request, which is canceled with errTimedOut if the request makes no progress
// for the duration of timeout.
func withStallTimeout(ctx context.Context, timeout time.Duration) (context.Context, *watchdog) {
	w := newWatchdog(ctx, timeout, fmt.Errorf("%w after %v", errTimedOut, timeout))
	return w.ctx, w
}
