package s3

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"weir/internal/connector/store"
	"weir/stream"
)

// answer is how a store has refused a request. It is zero for any other error.
type answer struct {
	status        int
	code, message string
	region        string // of the bucket; "": the store does not say
}

func answerOf(err error) (a answer) {
	failed, ok := errors.AsType[*smithyhttp.ResponseError](err)
	if !ok || failed.HTTPStatusCode() < http.StatusMultipleChoices {
		return a
	}
	a.status = failed.HTTPStatusCode()
	a.region = failed.Response.Header.Get(regionHeader)
	if said, ok := errors.AsType[smithy.APIError](err); ok {
		a.code = said.ErrorCode()
		a.message = strings.TrimSuffix(strings.Join(strings.Fields(said.ErrorMessage()), " "), ".")
	}
	a.code = cmp.Or(a.code, fmt.Sprint(a.status))
	a.message = cmp.Or(a.message, http.StatusText(a.status))
	return a
}

// IsPermanent reports whether an error of Explain stays however often the request is made.
func IsPermanent(err error) bool {
	_, ok := errors.AsType[*stream.ConfigError](err)
	return ok
}

// refusal is a sentence about an answer of the store. It is fs.ErrNotExist for a missing object, and fs.ErrPermission for one that
// the store refuses while it may serve others.
type refusal struct {
	text string
	kind error
}

func (r refusal) Error() string { return r.text }
func (r refusal) Unwrap() error { return r.kind }

// ExplainError turns the error of a request about a place into one sentence without credentials. The result is a *stream.ConfigError unless a
// retry may help.
func (c *Client) ExplainError(err error, at Address) error {
	if lasting, ok := errors.AsType[*stream.ConfigError](err); ok {
		return lasting
	}
	if keyless, ok := errors.AsType[keysError](err); ok {
		return keyless
	}
	host := c.host
	lasts := func(kind error, format string, args ...any) error {
		return &stream.ConfigError{Err: refusal{c.keys.hide(fmt.Sprintf(format, args...)), kind}}
	}
	a, cause := answerOf(err), causeOf(err)
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	switch code, status := a.code, a.status; {
	case untrusted:
		return lasts(nil, "the certificate of %s is not trusted (%v): name its authority in AWS_CA_BUNDLE", host, cause)
	case errors.Is(err, http.ErrSchemeMismatch):
		return lasts(nil, "%s does not speak TLS: begin AWS_ENDPOINT_URL with http://", host)
	case unsent(err) != nil:
		return lasts(nil, "the AWS_* variables and files allow no request for %s: %v", at, unsent(err))
	case status == 0:
		return errors.New(c.keys.hide(fmt.Sprintf("the object store at %s does not answer: %v", host, cause)))
	case code == "NoSuchBucket":
		return lasts(nil, "there is no bucket %s at %s", at.Bucket, host)
	case code == "NoSuchKey", code == "NotFound": // The answer to a HEAD has only its status.
		return lasts(fs.ErrNotExist, "there is no object %s", at)
	case code == "InvalidAccessKeyId":
		return lasts(nil, "%s does not know the access key: check %s", host, c.keys.source("AWS_ACCESS_KEY_ID"))
	case code == "SignatureDoesNotMatch":
		return lasts(nil, "%s refuses the secret key: check %s", host, c.keys.source("AWS_SECRET_ACCESS_KEY"))
	case code == "ExpiredToken" && c.keys.renew(): // the next request has new keys
	case code == "ExpiredToken", code == "InvalidToken", code == "InvalidTokenId":
		return lasts(nil, "%s refuses the session token, which is wrong or has expired: check %s", host, c.keys.source("AWS_SESSION_TOKEN"))
	case code == "PermanentRedirect", code == "AuthorizationHeaderMalformed":
		return lasts(nil, "%s does not serve bucket %s in region %s: check AWS_REGION and AWS_ENDPOINT_URL", host, at.Bucket, c.regionOf(at.Bucket))
	case code == "RequestTimeTooSkewed":
		return lasts(nil, "%s refuses the time of the request: set the clock of this machine", host)
	case (code == "AccessDenied" || code == "Forbidden") && c.keys.anonymous():
		return lasts(fs.ErrPermission, "access to %s is denied without credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE", at)
	case code == "AccessDenied", code == "Forbidden":
		return lasts(fs.ErrPermission, "access to %s is denied: check the policies of the bucket and of the access key", at)
	case code == "InvalidObjectState":
		return lasts(fs.ErrPermission, "%s is archived: restore it first", at)
	case status >= 500 && status != http.StatusNotImplemented, status == 408, status == 429, status == 499:
	case code == "RequestTimeout", code == "IncompleteBody", code == "OperationAborted", code == "ConditionalRequestConflict":
	case code == "InternalError", code == "SlowDown":
	default:
		return lasts(fs.ErrPermission, "%s refuses the request for %s: %.200s (%s)", host, at, a.message, code)
	}
	return errors.New(c.keys.hide(fmt.Sprintf("the object store at %s fails: %.200s (%s)", host, a.message, a.code)))
}

// causeOf returns the error of a request without the words of the layers that it has passed.
func causeOf(err error) error {
	if failed, ok := errors.AsType[*url.Error](err); ok {
		err = failed.Err
	} else if failed, ok := errors.AsType[*smithyhttp.ResponseError](err); ok {
		err = failed.Err
	}
	if failed, ok := errors.AsType[*os.SyscallError](err); ok {
		return failed.Err
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("it closed the connection")
	}
	return store.NetworkCause(err)
}

// unsent returns why the SDK could not make a request of the settings, or nil.
func unsent(err error) error {
	op, failed := errors.AsType[*smithy.OperationError](err)
	if _, sent := errors.AsType[*smithyhttp.ResponseError](err); failed && !sent {
		return op.Err
	}
	return nil
}
