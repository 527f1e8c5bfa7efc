package s3

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"io/fs"
	"math"
	"net/http"
	"time"

	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	sdk "github.com/aws/aws-sdk-go-v2/service/s3"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"weir/internal/connector/file/read/filelist"
	"weir/internal/expr/urltemplate"
	"weir/stream"
)

const (
	// maxRangeBytes is the most that one request asks for. Each request verifies that the object is unchanged, and costs a
	// round trip. A tap splits a large object into partitions of at least 64 MiB, and reads a little past the end of each to
	// finish its last line. Thanks to the extra 32 KiB, a partition of 64 MiB takes two requests and not three.
	maxRangeBytes = 32<<20 + 32<<10
	// longRequestThreshold is how long the last request for an object may take before an extra request verifies that the
	// object was not replaced in the meantime.
	longRequestThreshold = time.Second
	// maxSkipBytes is how much of a response is discarded in one step, when a store ignores the Range header and sends
	// bytes that were already read. Even a slow connection delivers that much before the request counts as stalled.
	maxSkipBytes = 64 << 10
	// unknownOffset stands for an offset or size that no response has revealed yet.
	unknownOffset = math.MaxInt64
)

// Open implements read.Store. It sends no request until the first Read.
func (s *Store) Open(o filelist.Object, offset int64) filelist.Download {
	addr, _ := urltemplate.ParseS3(o.Path) // the path comes from this store, so it is valid
	return &download{store: s, object: o, addr: addr, offset: offset, size: unknownOffset, lastConnCloseOffset: unknownOffset}
}

// download reads one version of an object for the S3 tap, in range requests of up to maxRangeBytes. The version is
// identified by its ETag. If a request breaks, it is repeated from the first missing byte.
//
// The responses determine where the object ends. The size in the listing may differ, for example if the store
// decompresses the object while serving it.
type download struct {
	store  *Store
	object filelist.Object
	addr   Address
	offset int64 // next byte to return
	size   int64 // size according to the responses, or unknownOffset

	// lastConnCloseOffset is the offset at which the server last ended a response by closing the connection, or
	// unknownOffset.
	lastConnCloseOffset int64

	watchdog   *watchdog // cancels the open request if it stalls; nil if there is none
	body       io.ReadCloser
	bodyOffset int64 // offset of the body's next byte; less than offset if the store ignores Range
	bodyEnd    int64 // offset at which the body ends, or unknownOffset
	// closeDelimited is set if the response does not use chunked encoding. If it has no length either, the server marks its
	// end only by closing the connection.
	closeDelimited bool
	requestedAt    time.Time // start of the last request; zero if there is nothing to verify at EOF
}

// Read implements read.Download. It retries transient errors until ctx is done. If an object keeps failing while the
// store otherwise works, Read gives up with a permanent error that wraps fs.ErrPermission. The tap treats that like an
// object that it may not read, and goes on with the others.
func (d *download) Read(ctx context.Context, p []byte) (n int, err error) {
	var failingSince time.Time // since when the store has failed for this object while it still serves listings
	err = d.store.retry(ctx, d.addr, func() (err error) {
		for n == 0 && err == nil && d.offset < d.size && len(p) > 0 {
			n, err = d.readOnce(ctx, p)
		}
		switch {
		case err == nil:
		case !d.isObjectSpecificFailure(ctx, err):
			failingSince = time.Time{}
		case failingSince.IsZero():
			failingSince = time.Now()
		case time.Since(failingSince) > d.store.stallTimeout:
			return &stream.ConfigError{Err: rejectionError{d.store.client.ExplainError(err, d.addr).Error(), fs.ErrPermission}}
		}
		return err
	})
	if n == 0 && err == nil && d.offset >= d.size {
		return 0, d.verifyVersionAtEOF(ctx)
	}
	return n, err
}

// isObjectSpecificFailure reports whether err means that this object cannot be opened, although the store can be
// listed.
func (d *download) isObjectSpecificFailure(ctx context.Context, err error) bool {
	// The failure must be a status 500 before the first byte. To test whether the store works otherwise, request a listing,
	// and stop at its first object.
	return d.offset == 0 && errorResponseOf(err).status == http.StatusInternalServerError &&
		d.store.listOnce(ctx, &listCursor{prefix: d.addr}, func(filelist.Object) bool { return false }) == nil
}

// verifyVersionAtEOF returns io.EOF, or read.ErrReplaced if the object was replaced during a long request. Such a
// request keeps delivering the old version, so it does not reveal the replacement.
func (d *download) verifyVersionAtEOF(ctx context.Context) error {
	if !d.requestedAt.IsZero() && time.Since(d.requestedAt) > longRequestThreshold {
		switch current, err := d.store.Stat(ctx, d.object.Path); {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err == nil && d.isDifferentVersion(current.Version): // errors are ignored: the object may be deleted once it is fully read
			return filelist.ErrReplaced
		}
	}
	d.requestedAt = time.Time{}
	return io.EOF
}

func (d *download) isDifferentVersion(version string) bool {
	return version != "" && d.object.Version != "" && version != d.object.Version
}

// readOnce makes one attempt to read, and sends a request first if none is open. The request is canceled if ctx is done
// during this call, but survives if ctx is done between two calls.
func (d *download) readOnce(ctx context.Context, p []byte) (n int, err error) {
	if d.watchdog == nil {
		d.watchdog = d.store.startWatchdog(context.WithoutCancel(ctx))
	}
	w := d.watchdog
	w.resetTimer()
	defer w.timer.Stop()
	defer context.AfterFunc(ctx, func() { w.cancel(nil) })()
	if d.body == nil {
		err = d.sendRequest()
	}
	if err == nil && d.offset < d.size {
		n, err = d.readBody(p)
	}
	if err != nil || d.offset >= min(d.bodyEnd, d.size) {
		err = w.stop(err)
		d.Close()
	}
	if n > 0 {
		return n, nil
	}
	return 0, err
}

// readBody reads once from the response body. If the body starts before offset, it discards some of those bytes
// instead.
func (d *download) readBody(p []byte) (n int, err error) {
	if d.bodyOffset < d.offset {
		var skipped int64
		skipped, err = io.CopyN(io.Discard, d.body, min(d.offset-d.bodyOffset, maxSkipBytes))
		d.bodyOffset += skipped
	} else {
		n, err = d.body.Read(p[:min(int64(len(p)), d.bodyEnd-d.offset)])
		d.offset += int64(n)
		d.bodyOffset = d.offset
	}
	if err != io.EOF || d.bodyEnd != unknownOffset {
		return n, err
	}
	// The response had no length. If only the closed connection marks its end, it may just as well have been cut off. Accept
	// that as the end of the object if it agrees with the size in the listing, or if an earlier response ended there too.
	if d.closeDelimited && d.bodyOffset != d.object.Size && d.bodyOffset != d.lastConnCloseOffset {
		d.lastConnCloseOffset = d.bodyOffset
		return n, io.ErrUnexpectedEOF
	}
	d.size = d.bodyOffset
	return n, nil
}

// sendRequest opens a response body that covers offset. It returns read.ErrReplaced if the object has another version.
func (d *download) sendRequest() error {
	in := &sdk.GetObjectInput{Bucket: &d.addr.Bucket, Key: &d.addr.Key}
	if d.object.Version != "" {
		in.IfMatch = new(`"` + d.object.Version + `"`)
	}
	if d.offset > 0 || d.object.Size > maxRangeBytes {
		end := d.offset + maxRangeBytes
		if d.offset < d.object.Size {
			end = min(end, d.object.Size)
		}
		in.Range = new(fmt.Sprintf("bytes=%d-%d", d.offset, end-1))
	}
	d.requestedAt = time.Now()
	out, err := d.store.client.getObject(d.watchdog.ctx, in)
	switch status := errorResponseOf(err).status; {
	// No response has given the size, and there are no bytes after the size in the listing, so the object ends here.
	case status == http.StatusRequestedRangeNotSatisfiable && d.offset >= d.object.Size && d.size == unknownOffset:
		d.size = d.offset
		return nil
	case status == http.StatusPreconditionFailed, status == http.StatusRequestedRangeNotSatisfiable:
		return filelist.ErrReplaced
	case err != nil:
		return err
	}
	d.body = out.Body
	if d.isDifferentVersion(versionFromETag(out.ETag)) { // The store ignores If-Match.
		return filelist.ErrReplaced
	}
	d.object.Version = cmp.Or(d.object.Version, versionFromETag(out.ETag)) // Further requests must get the same one.
	return d.parseResponseRange(awsmiddleware.GetRawResponse(out.ResultMetadata).(*smithyhttp.Response).Response)
}

// parseResponseRange records which bytes of the object a response contains.
func (d *download) parseResponseRange(res *http.Response) error {
	d.bodyOffset = 0
	d.bodyEnd = unknownOffset
	d.closeDelimited = len(res.TransferEncoding) == 0
	if contentRange := res.Header.Get("Content-Range"); contentRange != "" {
		var last int64
		size := d.object.Size // A store may send * in place of the total size.
		if n, _ := fmt.Sscanf(contentRange, "bytes %d-%d/%d", &d.bodyOffset, &last, &size); n < 2 || d.bodyOffset < 0 ||
			d.bodyOffset > d.offset || last < d.offset || last >= size {
			return fmt.Errorf("it sent the range %.60q instead of one from byte %d", contentRange, d.offset)
		}
		d.bodyEnd = last + 1
		d.size = size
	} else if res.ContentLength >= 0 {
		d.bodyEnd = res.ContentLength
		d.size = res.ContentLength
	}
	return nil
}

// Close implements read.Download. It aborts the open request, if there is one.
func (d *download) Close() {
	if d.watchdog != nil {
		_ = d.watchdog.stop(nil)
	}
	if d.body != nil {
		_ = d.body.Close() // the body is only read, so an error loses nothing
	}
	d.watchdog, d.body = nil, nil
}
