// Package s3 reads and writes the objects of Amazon S3, and of stores with the same API. It takes its settings from the AWS_* variables
// and files, as the AWS CLI does. No error shows a credential.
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

	"weir/internal/connector/file/read"
	"weir/internal/urltemplate"
	"weir/stream"
)

const (
	// idleMax is how many connections stay open between requests: one for each partition of a tap.
	idleMax = 64
	// refusalBytesMax is how much is read of the body of an error. Those of S3 have a few KB at most.
	refusalBytesMax = 64 << 10
	// regionHeader is where an answer names the region of its bucket.
	regionHeader = "X-Amz-Bucket-Region"
)

// Address is a bucket and a key.
type Address = urltemplate.S3Location

// Client makes each request once: its caller retries, and bounds the time. Any goroutine may use it.
type Client struct {
	api     *sdk.Client
	http    httpClient
	host    string // for messages
	keys    *keyring
	region  string   // of the settings
	regions sync.Map // by bucket, the region that the store has named instead

	unconditional atomic.Bool // The store refuses uploads with If-None-Match.
}

// NewClient returns a client with the settings of the environment. It sends nothing. Its error is a *stream.ConfigError.
func NewClient() (*Client, error) {
	cfg, err := loadConfig(context.Background()) // It only reads files.
	if err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	c := &Client{http: newHTTPClient(cfg), host: "s3.amazonaws.com", keys: newKeyring(), region: cfg.Region}
	c.api = sdk.NewFromConfig(cfg, func(o *sdk.Options) {
		o.HTTPClient = c.http
		o.Credentials = c.keys
		o.RetryMaxAttempts = 0
		// Many stores know neither Expect nor the newer checksums. Uploads have Content-MD5.
		o.ContinueHeaderThresholdBytes = -1
		o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
		o.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
		if o.BaseEndpoint != nil {
			c.host, err = hostOf(*o.BaseEndpoint)
			o.UsePathStyle = !strings.HasSuffix(c.host, ".aliyuncs.com") // Alibaba takes the bucket only as part of the host.
		}
	})
	if err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	return c, nil
}

func hostOf(endpoint string) (string, error) {
	u, err := url.Parse(endpoint)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil {
		return "", errors.New("AWS_ENDPOINT_URL or the profile's endpoint_url must be http://HOST:PORT or https://HOST, without a user")
	}
	return u.Host, nil
}

// Close closes the connections that no request uses. The client may be used again.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// option gives a request its region and its keys.
type option = func(*sdk.Options)

// call makes a request about a bucket. If the store names another region, it makes the request again for that one, as the AWS CLI does.
func (c *Client) call(ctx context.Context, bucket string, request func(option) error) error {
	keys, err := c.keys.Retrieve(ctx)
	if err != nil {
		return err
	}
	region := c.regionOf(bucket)
	signed := func(o *sdk.Options) {
		o.Region = region
		if keys.Source == nobody {
			o.Credentials = nil
		}
	}
	err = request(signed)
	a := answerOf(err)
	if a.region == "" && (a.status == http.StatusMovedPermanently || a.code == "BadRequest" || a.code == "AuthorizationHeaderMalformed") {
		head, failed := c.api.HeadBucket(ctx, &sdk.HeadBucketInput{Bucket: &bucket}, signed)
		a.region = answerOf(failed).region
		if failed == nil {
			a.region = aws.ToString(head.BucketRegion)
		}
	}
	if a.region == "" || a.region == region {
		return err
	}
	region = a.region
	c.regions.Store(bucket, region)
	return request(signed)
}

func (c *Client) regionOf(bucket string) string {
	if region, named := c.regions.Load(bucket); named {
		return region.(string)
	}
	return c.region
}

// get begins a download.
func (c *Client) get(ctx context.Context, in *sdk.GetObjectInput) (out *sdk.GetObjectOutput, err error) {
	err = c.call(ctx, *in.Bucket, func(signed option) error {
		out, err = c.api.GetObject(ctx, in, signed)
		return err
	})
	return out, err
}

// listing is a list of the objects with a prefix, and how much of it was read.
type listing struct {
	prefix Address
	deep   bool   // It also has the keys with a slash after the prefix.
	after  string // The next key is above this one.
}

// list calls each for the objects of a listing, until it returns false. It calls alive for each page.
func (c *Client) list(ctx context.Context, l *listing, alive func(), each func(key string, o read.Object) bool) error {
	in := &sdk.ListObjectsV2Input{Bucket: &l.prefix.Bucket, Prefix: &l.prefix.Key, StartAfter: optional(l.after), EncodingType: "url"}
	if !l.deep {
		in.Delimiter = new("/")
	}
	for {
		var page *sdk.ListObjectsV2Output
		err := c.call(ctx, l.prefix.Bucket, func(signed option) (err error) {
			page, err = c.api.ListObjectsV2(ctx, in, signed)
			return err
		})
		if err != nil {
			return err
		}
		alive()
		for _, o := range page.Contents {
			key := aws.ToString(o.Key)
			if plain, err := url.QueryUnescape(key); err == nil && page.EncodingType == in.EncodingType {
				key = plain
			}
			l.after = key
			if !each(key, objectOf(Address{Bucket: l.prefix.Bucket, Key: key}, o.Size, o.LastModified, o.ETag)) {
				return nil
			}
		}
		switch next := aws.ToString(page.NextContinuationToken); {
		case in.ContinuationToken != nil && page.IsTruncated == nil && len(page.Contents) == 0: // The SDK takes any body for a page.
			return errors.New("a page of the listing is missing")
		case !aws.ToBool(page.IsTruncated):
			return nil
		case next == "" || next == aws.ToString(in.ContinuationToken):
			return &stream.ConfigError{Err: fmt.Errorf("%s lists only a part of %s: it must support ListObjectsV2", c.host, l.prefix)}
		}
		in.ContinuationToken = page.NextContinuationToken
	}
}

// objectOf describes an object. Stored positions depend on the precision of its time and on the form of its version.
func objectOf(at Address, size *int64, written *time.Time, etag *string) read.Object {
	return read.Object{Path: at.String(), Size: aws.ToInt64(size), Written: aws.ToTime(written).Truncate(time.Millisecond), Version: versionOf(etag)}
}

// versionOf returns an ETag without its quotes. A store makes it weak when it decompresses the object.
func versionOf(etag *string) string {
	return strings.Trim(strings.TrimPrefix(aws.ToString(etag), "W/"), `"`)
}

// optional returns nil for an empty text, so that a request leaves it out.
func optional(text string) *string {
	if text == "" {
		return nil
	}
	return &text
}

// httpClient sends the requests of the SDK. It follows no redirect, since that needs another signature.
type httpClient struct{ *http.Client }

func newHTTPClient(cfg aws.Config) httpClient {
	transport := cfg.HTTPClient.(*awshttp.BuildableClient).GetTransport() // It trusts the authorities of the settings.
	transport.MaxIdleConnsPerHost = idleMax
	transport.Protocols = new(http.Protocols)
	transport.Protocols.SetHTTP1(true) // HTTP/2 would retry on the connection that is silent.
	transport.TLSClientConfig.NextProtos = nil
	return httpClient{&http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}}
}

// Do limits the body of an error, and copies its region to the header, since the SDK drops that field.
func (c httpClient) Do(r *http.Request) (*http.Response, error) {
	res, err := c.Client.Do(r)
	if err != nil || res.StatusCode < http.StatusMultipleChoices {
		return res, err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(io.LimitReader(res.Body, refusalBytesMax))
	if err != nil {
		return nil, err
	}
	var said struct{ Region string }
	if xml.Unmarshal(body, &said) == nil && said.Region != "" {
		res.Header.Set(regionHeader, said.Region)
	}
	res.Body = io.NopCloser(bytes.NewReader(body))
	return res, nil
}

// watchdog ends a request that makes no progress.
type watchdog struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	timer  *time.Timer
	limit  time.Duration
}

func newWatchdog(ctx context.Context, limit time.Duration, why error) *watchdog {
	w := &watchdog{limit: limit}
	w.ctx, w.cancel = context.WithCancelCause(ctx)
	w.timer = time.AfterFunc(limit, func() { w.cancel(why) })
	return w
}

func (w *watchdog) extend() { w.timer.Reset(w.limit) }

// Write takes a copy of the bytes that are sent, as a sign of progress.
func (w *watchdog) Write(p []byte) (int, error) {
	w.extend()
	return len(p), nil
}

// end ends the request, and returns why it has failed.
func (w *watchdog) end(err error) error {
	if w.timer.Stop(); err != nil && w.ctx.Err() != nil {
		err = context.Cause(w.ctx)
	}
	w.cancel(nil)
	return err
}
