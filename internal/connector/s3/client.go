// Package s3 reads and writes objects in Amazon S3, and in stores with the same API. Like the AWS CLI, it takes its
// settings from the AWS_* environment variables and the shared configuration files. No error contains a credential.
package s3

import (
	"bytes"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	sdk "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/middleware"

	"weir/internal/connector/file/read/filelist"
	"weir/internal/expr/urltemplate"
	"weir/stream"
)

const (
	// maxIdleConns is how many connections stay open between requests: one for each partition that a tap can have.
	maxIdleConns = 64
	// maxErrorBodyBytes limits how much of an error response is read. Those of S3 have a few KB at most.
	maxErrorBodyBytes = 64 << 10
	// regionHeader is the response header that names the region of the bucket.
	regionHeader = "X-Amz-Bucket-Region"
)

// Address is a bucket and a key.
type Address = urltemplate.S3Location

// Client wraps the AWS SDK for the S3 tap and sinks. It adds region discovery and anonymous access. It does not retry
// failed requests or limit their time; both are up to the caller. It is safe for concurrent use.
type Client struct {
	api           *sdk.Client
	http          httpClient
	host          string // host of the endpoint, for error messages
	credentials   *credentialCache
	defaultRegion string   // from the AWS settings
	bucketRegions sync.Map // bucket name -> region, for buckets that the store reported to be elsewhere

	obstacle atomic.Pointer[string] // the result of signingObstacle; nil until it is known

	lacksConditionalPut atomic.Bool // set once the store has rejected a conditional upload (If-None-Match) as unsupported
}

// NewClient returns a client with the settings from the environment. It sends no request. An error is a
// *stream.ConfigError.
func NewClient() (*Client, error) {
	cfg, err := loadConfig(context.Background()) // only reads local files
	if err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	c := &Client{http: newHTTPClient(cfg), host: "s3.amazonaws.com", credentials: newCredentialCache(), defaultRegion: cfg.Region}
	c.api = sdk.NewFromConfig(cfg, func(o *sdk.Options) {
		o.HTTPClient = c.http
		o.Credentials = c.credentials
		o.RetryMaxAttempts = 0
		// Many stores support neither the Expect header nor the newer checksums. Uploads carry Content-MD5 instead.
		o.ContinueHeaderThresholdBytes = -1 // never send Expect: 100-continue
		o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
		o.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
		o.APIOptions = append(o.APIOptions, leaveAcceptEncodingUnsigned)
		var customHost string
		if o.BaseEndpoint != nil {
			customHost, err = endpointHost(*o.BaseEndpoint)
			c.host = customHost
		}
		if err == nil {
			o.UsePathStyle, err = usesPathStyle(customHost)
		}
	})
	if err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	return c, nil
}

// leaveAcceptEncodingUnsigned keeps the SDK from setting that header, which httpClient adds after the signature. Google's front
// end rewrites the header, so a signature that covers it never matches.
func leaveAcceptEncodingUnsigned(stack *middleware.Stack) error {
	_, _ = stack.Finalize.Remove("DisableAcceptEncodingGzip") // A presigned request has no such step.
	return nil
}

func endpointHost(endpoint string) (string, error) {
	u, err := url.Parse(endpoint)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil {
		return "", errors.New("AWS_ENDPOINT_URL or the profile's endpoint_url must be http://HOST:PORT or https://HOST, without a user")
	}
	return u.Host, nil
}

// Close closes the idle connections. The client remains usable.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// signingOption sets the region and the credentials with which the SDK signs a request.
type signingOption = func(*sdk.Options)

// callInBucketRegion runs a request for a bucket. If the response shows that the bucket is in another region, it
// remembers that region and repeats the request there, as the AWS CLI does.
func (c *Client) callInBucketRegion(ctx context.Context, bucket string, request func(signingOption) error) error {
	creds, err := c.credentials.Retrieve(ctx)
	if err != nil {
		return err
	}
	region := c.regionOf(bucket)
	signing := func(o *sdk.Options) {
		o.Region = region
		if creds.Source == anonymousSource { // These placeholder credentials stand for anonymous access, so do not sign at all.
			o.Credentials = nil
		}
	}
	err = request(signing)
	response := errorResponseOf(err)
	// These responses may mean a wrong region without naming the right one. A HEAD request for the bucket reveals it.
	if response.region == "" && (response.status == http.StatusMovedPermanently ||
		response.code == "BadRequest" || response.code == "AuthorizationHeaderMalformed") {
		head, headErr := c.api.HeadBucket(ctx, &sdk.HeadBucketInput{Bucket: &bucket}, signing)
		response.region = errorResponseOf(headErr).region
		if headErr == nil {
			response.region = aws.ToString(head.BucketRegion)
		}
	}
	if response.region == "" || response.region == region {
		return err
	}
	region = response.region
	c.bucketRegions.Store(bucket, region)
	return request(signing)
}

func (c *Client) regionOf(bucket string) string {
	if region, ok := c.bucketRegions.Load(bucket); ok {
		return region.(string)
	}
	return c.defaultRegion
}

// getObject starts a download. The caller must close the body.
func (c *Client) getObject(ctx context.Context, in *sdk.GetObjectInput) (out *sdk.GetObjectOutput, err error) {
	err = c.callInBucketRegion(ctx, *in.Bucket, func(signing signingOption) error {
		out, err = c.api.GetObject(ctx, in, signing)
		return err
	})
	return out, err
}

// listCursor describes a listing of the objects with a prefix, and tracks its progress so that a retry can resume it.
type listCursor struct {
	prefix    Address
	recursive bool   // also list the keys in subdirectories, which have a further slash after the prefix
	lastKey   string // the listing continues after this key
}

// listObjects calls yield for each remaining object of a listing, until yield returns false. It calls onPage whenever a
// page arrives, as a sign of progress.
func (c *Client) listObjects(ctx context.Context, l *listCursor, onPage func(), yield func(key string, o filelist.Object) bool) error {
	in := &sdk.ListObjectsV2Input{Bucket: &l.prefix.Bucket, Prefix: &l.prefix.Key, StartAfter: nilIfEmpty(l.lastKey), EncodingType: "url"}
	if !l.recursive {
		in.Delimiter = new("/")
	}
	for {
		var page *sdk.ListObjectsV2Output
		err := c.callInBucketRegion(ctx, l.prefix.Bucket, func(signing signingOption) (err error) {
			page, err = c.api.ListObjectsV2(ctx, in, signing)
			return err
		})
		if err != nil {
			return err
		}
		onPage()
		for _, o := range page.Contents {
			key := aws.ToString(o.Key)
			if decoded, err := url.QueryUnescape(key); err == nil && page.EncodingType == in.EncodingType {
				key = decoded
			}
			l.lastKey = key
			if !yield(key, newObjectInfo(Address{Bucket: l.prefix.Bucket, Key: key}, o.Size, o.LastModified, o.ETag)) {
				return nil
			}
		}
		switch next := aws.ToString(page.NextContinuationToken); {
		// The SDK parses a body that is not a listing as an empty page without IsTruncated. Do not mistake that for the end.
		case in.ContinuationToken != nil && page.IsTruncated == nil && len(page.Contents) == 0:
			return errors.New("a page of the listing is missing")
		case !aws.ToBool(page.IsTruncated):
			return nil
		case next == "" || next == aws.ToString(in.ContinuationToken):
			return &stream.ConfigError{Err: fmt.Errorf("%s lists only a part of %s: it must support ListObjectsV2", c.host, l.prefix)}
		}
		in.ContinuationToken = page.NextContinuationToken
	}
}

// newObjectInfo builds the description of an object, in which Written is the modification time and Version comes from the
// ETag. Taps have stored positions that depend on the precision of the one and the format of the other, so neither may change.
func newObjectInfo(addr Address, size *int64, modifiedAt *time.Time, etag *string) filelist.Object {
	return filelist.Object{Path: addr.String(), Size: aws.ToInt64(size), Written: aws.ToTime(modifiedAt).Truncate(time.Millisecond), Version: versionFromETag(etag)}
}

// versionFromETag strips the quotes and the weak prefix W/ from an ETag. A store marks the ETag as weak when it
// decompresses the object.
func versionFromETag(etag *string) string {
	return strings.Trim(strings.TrimPrefix(aws.ToString(etag), "W/"), `"`)
}

// nilIfEmpty returns nil for an empty string, so that the parameter is omitted from a request.
func nilIfEmpty(text string) *string {
	if text == "" {
		return nil
	}
	return &text
}

// httpClient sends the requests of the SDK. It does not follow redirects, since those would need a new signature.
type httpClient struct{ *http.Client }

func newHTTPClient(cfg aws.Config) httpClient {
	transport := cfg.HTTPClient.(*awshttp.BuildableClient).GetTransport() // trusts the configured CA bundle
	transport.MaxIdleConnsPerHost = maxIdleConns
	transport.Protocols = new(http.Protocols)
	transport.Protocols.SetHTTP1(true) // With HTTP/2, a retry would reuse the connection that has stalled.
	transport.TLSClientConfig.NextProtos = nil
	return httpClient{&http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}}
}

// Do sends a request. For an error response, it limits the size of the body, and copies the region from the body to
// regionHeader, because the SDK discards that field.
func (c httpClient) Do(r *http.Request) (*http.Response, error) {
	r.Header.Set("Accept-Encoding", "identity") // Otherwise net/http would decompress a compressed object.
	res, err := c.Client.Do(r)
	if err != nil || res.StatusCode < http.StatusMultipleChoices {
		return res, err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(io.LimitReader(res.Body, maxErrorBodyBytes))
	if err != nil {
		return nil, err
	}
	var errorBody struct{ Region string }
	if xml.Unmarshal(body, &errorBody) == nil && errorBody.Region != "" {
		res.Header.Set(regionHeader, errorBody.Region)
	}
	res.Body = io.NopCloser(bytes.NewReader(body))
	return res, nil
}

// watchdog cancels the context of a request that makes no progress for the duration of timeout.
type watchdog struct {
	ctx     context.Context
	cancel  context.CancelCauseFunc
	timer   *time.Timer
	timeout time.Duration
}

func newWatchdog(ctx context.Context, timeout time.Duration, cause error) *watchdog {
	w := &watchdog{timeout: timeout}
	w.ctx, w.cancel = context.WithCancelCause(ctx)
	w.timer = time.AfterFunc(timeout, func() { w.cancel(cause) })
	return w
}

// resetTimer restarts the timeout.
func (w *watchdog) resetTimer() { w.timer.Reset(w.timeout) }

// Write discards p and restarts the timeout. Uploads tee their body into the watchdog to signal progress.
func (w *watchdog) Write(p []byte) (int, error) {
	w.resetTimer()
	return len(p), nil
}

// stop stops the timer and cancels the context, once the request has ended with err. It returns err, or the cause of the
// cancellation if the request failed after its context was canceled.
func (w *watchdog) stop(err error) error {
	if w.timer.Stop(); err != nil && w.ctx.Err() != nil {
		err = context.Cause(w.ctx)
	}
	w.cancel(nil)
	return err
}
