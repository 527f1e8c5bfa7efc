// Package s3 reads and writes the objects of Amazon S3, and of stores with the same API. It takes its settings from the AWS_* variables
// and files, as the AWS CLI does. No error shows a credential.
package s3

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"weir/internal/base/urls"
	"weir/stream"
)

// idleMax is how many connections stay open between requests: one for each partition of a tap.
const idleMax = 64

// Address is a bucket and a key.
type Address = urls.S3

// Parse reads s3://BUCKET/KEY.
func Parse(text string) (Address, error) { return urls.ParseS3(text) }

// Client makes each request once: its caller retries, and bounds the time. Any goroutine may use it.
type Client struct {
	minio.Core
	region    string // "": the store is asked for that of each bucket
	keys      *keyring
	transport *http.Transport
}

// Connect returns a client with the settings of the environment. It sends nothing. Its error is a *stream.ConfigError.
func Connect() (*Client, error) {
	c, err := connect()
	if err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	return c, nil
}

func connect() (*Client, error) {
	p, err := readProfile()
	if err != nil {
		return nil, err
	}
	c := &Client{region: p.setting("region", "AWS_REGION", "AWS_DEFAULT_REGION"), keys: &keyring{profile: p}}
	amazon := "https://s3.amazonaws.com"
	if strings.HasPrefix(c.region, "cn-") {
		amazon = "https://s3." + c.region + ".amazonaws.com.cn"
	}
	u, err := url.Parse(cmp.Or(p.setting("endpoint_url", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"), amazon))
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || strings.Trim(u.Path, "/") != "" {
		return nil, errors.New("AWS_ENDPOINT_URL must be http://HOST:PORT or https://HOST, without a user or a path")
	}
	// The secure transport would parse all of SSL_CERT_FILE now, and twice. crypto/x509 reads that file when it is needed.
	if c.transport, err = minio.DefaultTransport(false); err != nil {
		return nil, err
	}
	c.transport.MaxIdleConnsPerHost, c.transport.TLSClientConfig = idleMax, &tls.Config{MinVersion: tls.VersionTLS12}
	if path := p.setting("ca_bundle", "AWS_CA_BUNDLE"); path != "" {
		pem, err := os.ReadFile(path)
		c.transport.TLSClientConfig.RootCAs = x509.NewCertPool()
		if err != nil || !c.transport.TLSClientConfig.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("AWS_CA_BUNDLE: %w", cmp.Or(err, fmt.Errorf("%s has no certificate in PEM", path)))
		}
	}
	c.Client, err = minio.New(u.Host, &minio.Options{
		Creds: credentials.New(c.keys), Secure: u.Scheme == "https", Region: c.region, Transport: c.transport, MaxRetries: 1,
	})
	if err != nil {
		return nil, fmt.Errorf("AWS_ENDPOINT_URL: %w", err)
	}
	return c, nil
}

// Close closes the connections that no request uses. The client may be used again.
func (c *Client) Close() { c.transport.CloseIdleConnections() }

// Lasts reports whether an error of Explain stays however often the request is made.
func Lasts(err error) bool {
	_, ok := errors.AsType[*stream.ConfigError](err)
	return ok
}

// refusal is a sentence about an answer of the store. It is fs.ErrNotExist for a missing object, and fs.ErrPermission for one that is denied.
type refusal struct {
	text string
	kind error
}

func (r refusal) Error() string { return r.text }
func (r refusal) Unwrap() error { return r.kind }

// Explain turns the error of a request about a place into one sentence without credentials. The result is a *stream.ConfigError unless a
// retry may help. nil stays nil.
func (c *Client) Explain(err error, at Address) error {
	if err == nil {
		return nil
	}
	if lasting, ok := errors.AsType[*stream.ConfigError](err); ok {
		return lasting
	}
	host := c.EndpointURL().Host
	lasts := func(kind error, format string, args ...any) error {
		return &stream.ConfigError{Err: refusal{c.keys.hide(fmt.Sprintf(format, args...)), kind}}
	}
	answer, answered := errors.AsType[minio.ErrorResponse](err)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		err = failed.Err
	}
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	said := strings.TrimSuffix(strings.Join(strings.Fields(answer.Message), " "), ".")
	switch code, status := answer.Code, answer.StatusCode; {
	case untrusted:
		return lasts(nil, "the certificate of %s is not trusted (%v): name its authority in AWS_CA_BUNDLE", host, err)
	case errors.Is(err, http.ErrSchemeMismatch):
		return lasts(nil, "%s does not speak TLS: begin AWS_ENDPOINT_URL with http://", host)
	case !answered:
		return errors.New(c.keys.hide(fmt.Sprintf("the object store at %s does not answer: %v", host, err)))
	case code == "NoSuchBucket":
		return lasts(nil, "there is no bucket %s at %s", at.Bucket, host)
	case code == "NoSuchKey":
		return lasts(fs.ErrNotExist, "there is no object %s", at)
	case code == "InvalidAccessKeyId":
		return lasts(nil, "%s does not know the access key: check %s", host, c.keys.source("AWS_ACCESS_KEY_ID"))
	case code == "SignatureDoesNotMatch":
		return lasts(nil, "%s refuses the secret key: check %s", host, c.keys.source("AWS_SECRET_ACCESS_KEY"))
	case code == "ExpiredToken" && c.keys.renew(): // the next request has new keys
	case code == "ExpiredToken", code == "InvalidToken", code == "InvalidTokenId":
		return lasts(nil, "%s refuses the session token, which is wrong or has expired: check %s", host, c.keys.source("AWS_SESSION_TOKEN"))
	case answer.Region != "" && c.region != "" && answer.Region != c.region && (status == 301 || status == 400):
		return lasts(nil, "bucket %s is in region %s, not in %s: set AWS_REGION=%[2]s", at.Bucket, answer.Region, c.region)
	case code == "AccessDenied" && c.keys.anonymous():
		return lasts(fs.ErrPermission, "access to %s is denied without credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE", at)
	case code == "AccessDenied":
		return lasts(fs.ErrPermission, "access to %s is denied: check the policies of the bucket and of the access key", at)
	case code == "InvalidObjectState":
		return lasts(fs.ErrPermission, "%s is archived: restore it first", at)
	case status >= 500 && status != http.StatusNotImplemented, status == 408, status == 429, status == 499:
	case code == "RequestTimeout", code == "IncompleteBody", code == "OperationAborted", code == "ConditionalRequestConflict":
	case code == "InternalError" && status != 0, code == "SlowDown": // these also come in the body of a 200
	default:
		return lasts(nil, "%s refuses the request for %s: %.200s (%s)", host, at, said, code)
	}
	return errors.New(c.keys.hide(fmt.Sprintf("the object store at %s fails: %.200s (%s)", host, said, answer.Code)))
}
