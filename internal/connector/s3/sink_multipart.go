package s3

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"io"
	"mime"
	"path"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	sdk "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"weir/internal/base/wait"
	"weir/internal/connector/file/textformat"
	"weir/internal/record/fileref"
	"weir/internal/ship/largefile"
	"weir/stream"
)

const (
	// minPartBytes is the smallest part that S3 accepts. Each upload holds one part in memory.
	minPartBytes = 5 << 20
	// maxParts is below the 10,000 that S3 allows, because compression can make data slightly larger.
	maxParts = 9900
	// partAttempts is how often one request of a multipart upload is tried before the sink starts the object over.
	partAttempts = 4
	// completionTimeout is how long the store may take to join the parts. S3 documents several minutes.
	completionTimeout = 15 * time.Minute
)

// putFileRef streams the file that a record refers to into an object. The object appears only after the entire content has
// been verified.
func (b Bucket) putFileRef(ctx context.Context, key string, format textformat.Format, header map[string]string) error {
	ref, _ := fileref.Of(header)
	return b.putStream(ctx, key, ref.Size, nil, func(u io.Writer) error {
		w := format.CompressingWriter(u)
		if err := largefile.ScopeOf(ctx).CopyTo(ctx, header, w); err != nil {
			return err
		}
		return w.Flush()
	})
}

// putStream replaces an object by what fill writes, which is about size bytes. meta is its user metadata.
func (b Bucket) putStream(ctx context.Context, key string, size int64, meta map[string]string, fill func(io.Writer) error) error {
	u := b.newMultipartUpload(ctx, key, size)
	u.part, u.meta = make([]byte, 0, min(int64(u.partBytes), size)), meta
	err := fill(u)
	if err == nil {
		err = u.uploadRest()
	}
	return u.abortIfFailed(err)
}

// putFromPeer has the node that has made a file upload its parts. It returns largefile.ErrNoDirectUpload if that node does not.
func (b Bucket) putFromPeer(ctx context.Context, key string, header map[string]string) error {
	peer := largefile.ScopeOf(ctx).NewDirectUpload(header, b.Client.signingObstacle(ctx))
	if peer == nil {
		return largefile.ErrNoDirectUpload
	}
	ref, _ := fileref.Of(header)
	u, addr := b.newMultipartUpload(ctx, key, ref.Size), Address{Bucket: b.Name, Key: key}
	u.exactBytes = ref.Size
	err := u.create()
	if err == nil {
		err = peer.Probe(ctx, *u.id, func() (largefile.SignedRequest, error) { return b.Client.signListParts(ctx, addr, *u.id) })
	}
	for offset := int64(0); err == nil && (offset == 0 || offset < ref.Size); offset += int64(u.partBytes) {
		number := int32(len(u.uploaded) + 1)
		put, signErr := b.Client.signUploadPart(ctx, addr, *u.id, number)
		if err = b.classifyError(ctx, signErr, key); err == nil {
			var etag string
			etag, err = peer.UploadPart(ctx, put, offset, min(int64(u.partBytes), ref.Size-offset))
			u.uploaded = append(u.uploaded, types.CompletedPart{ETag: &etag, PartNumber: &number})
		}
	}
	if err == nil {
		err = u.complete()
	}
	return u.abortIfFailed(err)
}

func (b Bucket) newMultipartUpload(ctx context.Context, key string, size int64) *multipartUpload {
	return &multipartUpload{ctx: ctx, bucket: b, key: key, exactBytes: -1, partBytes: int(max(minPartBytes, size/maxParts+1))}
}

// abortIfFailed returns err, and unless that is nil, discards the parts.
func (u *multipartUpload) abortIfFailed(err error) error {
	if b := u.bucket; err != nil && u.id != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(u.ctx), responseTimeout)
		defer cancel()
		// If this fails too, the invisible parts remain until a lifecycle rule of the bucket deletes them.
		_ = b.Client.callInBucketRegion(ctx, b.Name, func(region signingOption) error {
			_, err := b.Client.api.AbortMultipartUpload(ctx, &sdk.AbortMultipartUploadInput{Bucket: &b.Name, Key: &u.key, UploadId: u.id}, region)
			return err
		})
	}
	return err
}

// multipartUpload is an io.Writer that stores an object in parts of equal size. Its errors are those of Bucket.Put.
type multipartUpload struct {
	ctx        context.Context
	bucket     Bucket
	key        string
	partBytes  int
	exactBytes int64 // the size of the object, or -1 if that is not known in advance
	meta       map[string]string

	id       *string // nil until the object has exceeded one part
	part     []byte  // not uploaded yet
	uploaded []types.CompletedPart
}

func (u *multipartUpload) Write(p []byte) (written int, err error) {
	for written < len(p) {
		if len(u.part) == u.partBytes {
			if err := u.uploadPart(); err != nil {
				return written, err
			}
		}
		n := min(len(p)-written, u.partBytes-len(u.part))
		u.part, written = append(u.part, p[written:written+n]...), written+n
	}
	return written, nil
}

// create starts the upload, and sets u.id.
func (u *multipartUpload) create() error {
	return u.request(responseTimeout, func(w *watchdog, region signingOption) error {
		out, err := u.bucket.Client.api.CreateMultipartUpload(w.ctx, &sdk.CreateMultipartUploadInput{
			Bucket: &u.bucket.Name, Key: &u.key, Metadata: u.bucket.withOwnerMark(u.meta, u.key, u.exactBytes),
			ContentType: nilIfEmpty(mime.TypeByExtension(path.Ext(u.key))),
		}, region)
		if err == nil {
			u.id = new(aws.ToString(out.UploadId))
		}
		return err
	})
}

// uploadPart uploads and empties u.part.
func (u *multipartUpload) uploadPart() error {
	api, bucket := u.bucket.Client.api, &u.bucket.Name
	if u.id == nil {
		if err := u.create(); err != nil {
			return err
		}
	}
	sum, number := md5.Sum(u.part), int32(len(u.uploaded)+1)
	return u.request(uploadStallTimeout, func(w *watchdog, region signingOption) error {
		out, err := api.UploadPart(w.ctx, &sdk.UploadPartInput{
			Bucket: bucket, Key: &u.key, UploadId: u.id, PartNumber: &number, Body: io.TeeReader(bytes.NewReader(u.part), w),
			ContentLength: new(int64(len(u.part))), ContentMD5: new(base64.StdEncoding.EncodeToString(sum[:])),
		}, region, sdk.WithAPIOptions(v4.SwapComputePayloadSHA256ForUnsignedPayloadMiddleware))
		if err == nil {
			u.uploaded, u.part = append(u.uploaded, types.CompletedPart{ETag: out.ETag, PartNumber: &number}), u.part[:0]
		}
		return err
	})
}

// uploadRest uploads u.part, and makes the object visible.
func (u *multipartUpload) uploadRest() error {
	if u.id == nil {
		return u.bucket.Put(u.ctx, Upload{Key: u.key, Body: [][]byte{u.part}, Meta: u.meta, Replace: true})
	}
	if err := u.uploadPart(); err != nil {
		return err
	}
	return u.complete()
}

// complete joins the uploaded parts into the object.
func (u *multipartUpload) complete() error {
	return u.request(completionTimeout, func(w *watchdog, region signingOption) error {
		_, err := u.bucket.Client.api.CompleteMultipartUpload(w.ctx, &sdk.CompleteMultipartUploadInput{
			Bucket: &u.bucket.Name, Key: &u.key, UploadId: u.id, MultipartUpload: &types.CompletedMultipartUpload{Parts: u.uploaded},
		}, region)
		return err
	})
}

// request calls send, and retries transient errors a few times, so that one of them does not waste all earlier parts.
func (u *multipartUpload) request(stallTimeout time.Duration, send func(*watchdog, signingOption) error) error {
	backoff := wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}
	for attempt := 1; ; attempt++ {
		ctx, w := withStallTimeout(u.ctx, stallTimeout)
		sendErr := u.bucket.Client.callInBucketRegion(ctx, u.bucket.Name, func(region signingOption) error { return send(w, region) })
		err := u.bucket.classifyUploadError(ctx, sendErr, u.key, int64(len(u.uploaded))*int64(u.partBytes)+int64(len(u.part)))
		_ = w.stop(nil)
		if errorResponseOf(sendErr).code == "NoSuchUpload" {
			return stream.Retry(0, fmt.Errorf("the store has discarded the upload of %s", Address{Bucket: u.bucket.Name, Key: u.key}))
		}
		if _, isTransient := stream.RetryAfter(err); !isTransient || attempt == partAttempts || wait.Sleep(u.ctx, backoff.Next()) != nil {
			return err
		}
	}
}
