package s3

import (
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

	"weir/internal/connector/file/read"
	"weir/internal/urltemplate"
	"weir/stream"
)

const (
	// requestBytes is the most that one request asks for. Each checks that the object is still the same, and costs a round trip. Two cover
	// a range of a tap with the end of its last line.
	requestBytes = 32<<20 + 32<<10
	// checkAfter is how long the last request may have lasted before one more checks that the object is still the same.
	checkAfter = time.Second
	// skipBytes is how much of an answer is skipped at once. Even a slow link brings that within silenceMax.
	skipBytes = 64 << 10
	// unknown stands for an offset that no answer has told yet.
	unknown = math.MaxInt64
)

// Open implements read.Store.
func (s *Store) Open(o read.Object, offset int64) read.Download {
	at, _ := urltemplate.ParseS3(o.Path) // the store has made it
	return &download{store: s, object: o, at: at, offset: offset, size: unknown, closedAt: unknown}
}

// download reads an object in requests of requestBytes. One that breaks is made again from the first byte that is missing.
//
// The answers say where the object ends. The listed size may differ, as when the store decompresses an object for its reader.
type download struct {
	store  *Store
	object read.Object
	at     Address
	offset int64
	size   int64 // may be unknown

	closedAt int64 // where the last unframed answer ended; may be unknown

	dog      *watchdog // nil: no request is open
	body     io.ReadCloser
	next     int64     // the offset of the body's next byte, which is less than offset if the store ignores Range
	end      int64     // of the body; may be unknown
	unframed bool      // Only the end of its connection ends the body.
	asked    time.Time // when the request was made; zero: there is nothing to check at the end
}

func (d *download) Read(ctx context.Context, p []byte) (n int, err error) {
	var failing time.Time // since when the store fails for this object, and still lists it
	err = d.store.retry(ctx, d.at, func() (err error) {
		for n == 0 && err == nil && d.offset < d.size && len(p) > 0 {
			n, err = d.try(ctx, p)
		}
		switch {
		case err == nil:
		case !d.failsAlone(ctx, err):
			failing = time.Time{}
		case failing.IsZero():
			failing = time.Now()
		case time.Since(failing) > d.store.silence:
			return &stream.ConfigError{Err: refusal{d.store.client.ExplainError(err, d.at).Error(), fs.ErrPermission}}
		}
		return err
	})
	if n == 0 && err == nil && d.offset >= d.size {
		return 0, d.check(ctx)
	}
	return n, err
}

// failsAlone reports whether an error says that the object cannot be opened, in a store that otherwise works.
func (d *download) failsAlone(ctx context.Context, err error) bool {
	return d.offset == 0 && answerOf(err).status == http.StatusInternalServerError &&
		d.store.list(ctx, &listing{prefix: d.at}, func(read.Object) bool { return false }) == nil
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
	dog.extend()
	defer dog.timer.Stop()
	defer context.AfterFunc(ctx, func() { dog.cancel(nil) })()
	if d.body == nil {
		err = d.request()
	}
	if err == nil && d.offset < d.size {
		n, err = d.readBody(p)
	}
	if err != nil || d.offset >= min(d.end, d.size) {
		err = dog.end(err)
		d.Close()
	}
	if n > 0 {
		return n, nil
	}
	return 0, err
}

// readBody reads once, or skips some of the bytes before the offset.
func (d *download) readBody(p []byte) (n int, err error) {
	if d.next < d.offset {
		var skipped int64
		skipped, err = io.CopyN(io.Discard, d.body, min(d.offset-d.next, skipBytes))
		d.next += skipped
	} else {
		n, err = d.body.Read(p[:min(int64(len(p)), d.end-d.offset)])
		d.offset += int64(n)
		d.next = d.offset
	}
	if err != io.EOF || d.end != unknown {
		return n, err
	}
	if d.unframed && d.next != d.object.Size && d.next != d.closedAt { // It may have broken, so a second answer must end there too.
		d.closedAt = d.next
		return n, io.ErrUnexpectedEOF
	}
	d.size = d.next
	return n, nil
}

func (d *download) request() error {
	in := &sdk.GetObjectInput{Bucket: &d.at.Bucket, Key: &d.at.Key}
	if d.object.Version != "" {
		in.IfMatch = new(`"` + d.object.Version + `"`)
	}
	if d.offset > 0 || d.object.Size > requestBytes {
		end := d.offset + requestBytes
		if d.offset < d.object.Size {
			end = min(end, d.object.Size)
		}
		in.Range = new(fmt.Sprintf("bytes=%d-%d", d.offset, end-1))
	}
	d.asked = time.Now()
	out, err := d.store.client.get(d.dog.ctx, in)
	switch status := answerOf(err).status; {
	case status == http.StatusRequestedRangeNotSatisfiable && d.offset >= d.object.Size && d.size == unknown:
		d.size = d.offset
		return nil
	case status == http.StatusPreconditionFailed, status == http.StatusRequestedRangeNotSatisfiable:
		return read.ErrReplaced
	case err != nil:
		return err
	}
	d.body = out.Body
	if d.other(versionOf(out.ETag)) { // The store ignores If-Match.
		return read.ErrReplaced
	}
	return d.place(awsmiddleware.GetRawResponse(out.ResultMetadata).(*smithyhttp.Response).Response)
}

// place notes which bytes of the object an answer has.
func (d *download) place(res *http.Response) error {
	d.next = 0
	d.end = unknown
	d.unframed = len(res.TransferEncoding) == 0
	if span := res.Header.Get("Content-Range"); span != "" {
		var last int64
		size := d.object.Size // A store may write * instead.
		if n, _ := fmt.Sscanf(span, "bytes %d-%d/%d", &d.next, &last, &size); n < 2 || d.next < 0 || d.next > d.offset || last < d.offset || last >= size {
			return fmt.Errorf("it sent the range %.60q instead of one from byte %d", span, d.offset)
		}
		d.end = last + 1
		d.size = size
	} else if res.ContentLength >= 0 {
		d.end = res.ContentLength
		d.size = res.ContentLength
	}
	return nil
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
