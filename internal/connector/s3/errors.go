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

// errorResponse holds the details of an HTTP error response from the object store.
type errorResponse struct {
	status        int
	code, message string
	region        string // region of the bucket, or "" if the store did not report it
}

// errorResponseOf extracts the error response from an error of the SDK. It returns the zero value if there is none, as
// after a network error.
func errorResponseOf(err error) (response errorResponse) {
	responseErr, ok := errors.AsType[*smithyhttp.ResponseError](err)
	if !ok || responseErr.HTTPStatusCode() < http.StatusMultipleChoices {
		return response
	}
	response.status = responseErr.HTTPStatusCode()
	response.region = responseErr.Response.Header.Get(regionHeader)
	if apiErr, ok := errors.AsType[smithy.APIError](err); ok {
		response.code = apiErr.ErrorCode()
		response.message = strings.TrimSuffix(strings.Join(strings.Fields(apiErr.ErrorMessage()), " "), ".")
	}
	response.code = cmp.Or(response.code, fmt.Sprint(response.status))
	response.message = cmp.Or(response.message, http.StatusText(response.status))
	return response
}

// denialReason returns the store's explanation of an AccessDenied in parentheses, or "" if its message only repeats the status.
func (r errorResponse) denialReason() string {
	if strings.EqualFold(r.message, "Access Denied") || r.message == http.StatusText(r.status) {
		return ""
	}
	return fmt.Sprintf(" (%.600s)", r.message) // Amazon names the user, the action and the resource, each with its ARN.
}

// IsPermanent reports whether an error from ExplainError would recur however often the request is retried.
func IsPermanent(err error) bool {
	_, ok := errors.AsType[*stream.ConfigError](err)
	return ok
}

// rejectionError describes why a request was rejected. It may wrap one of these sentinel errors:
//
//   - fs.ErrNotExist: the object is missing.
//   - fs.ErrPermission: this object cannot be accessed, but others may work, so a tap can go on with those.
//   - ErrObjectRejected: the store does not accept the object's size or key.
type rejectionError struct {
	message  string
	sentinel error
}

func (e rejectionError) Error() string { return e.message }
func (e rejectionError) Unwrap() error { return e.sentinel }

// ExplainError turns the SDK's error for a request about addr into one sentence for the user, without credentials. It
// also classifies the error: the result is a *stream.ConfigError unless a retry may help. A case below with an empty
// body is a transient error.
func (c *Client) ExplainError(err error, addr Address) error {
	if configErr, ok := errors.AsType[*stream.ConfigError](err); ok {
		return configErr
	}
	if credsErr, ok := errors.AsType[credentialsError](err); ok {
		return credsErr
	}
	host := c.host
	permanentf := func(sentinel error, format string, args ...any) error {
		return &stream.ConfigError{Err: rejectionError{c.credentials.redact(fmt.Sprintf(format, args...)), sentinel}}
	}
	response, cause := errorResponseOf(err), rootCause(err)
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	switch code, status := response.code, response.status; {
	case untrusted:
		return permanentf(nil, "the certificate of %s is not trusted (%v): name its authority in AWS_CA_BUNDLE", host, cause)
	case errors.Is(err, http.ErrSchemeMismatch):
		return permanentf(nil, "%s does not speak TLS: begin AWS_ENDPOINT_URL with http://", host)
	case requestBuildError(err) != nil:
		return permanentf(nil, "the AWS_* variables and files allow no request for %s: %v", addr, requestBuildError(err))
	case status == 0: // there was no HTTP response
		return errors.New(c.credentials.redact(fmt.Sprintf("the object store at %s does not respond: %v", host, cause)))
	case code == "NoSuchBucket":
		return permanentf(nil, "there is no bucket %s at %s", addr.Bucket, host)
	case code == "NoSuchKey", code == "NotFound": // The response to HEAD has no body with an error code, so the SDK derives NotFound from the status.
		return permanentf(fs.ErrNotExist, "there is no object %s", addr)
	case code == "InvalidAccessKeyId":
		return permanentf(nil, "%s does not know the access key: check %s", host, c.credentials.describeSource("AWS_ACCESS_KEY_ID"))
	case code == "SignatureDoesNotMatch":
		return permanentf(nil, "%s rejects the secret key: check %s", host, c.credentials.describeSource("AWS_SECRET_ACCESS_KEY"))
	// Discard the cached credentials. If fresh ones can be obtained, the error is transient.
	case code == "ExpiredToken" && c.credentials.invalidateForRetry():
	case code == "ExpiredToken", code == "InvalidToken", code == "InvalidTokenId":
		return permanentf(nil, "%s rejects the session token, which is wrong or has expired: check %s", host, c.credentials.describeSource("AWS_SESSION_TOKEN"))
	case code == "PermanentRedirect", code == "AuthorizationHeaderMalformed":
		return permanentf(nil, "%s does not serve bucket %s in region %s: check AWS_REGION and AWS_ENDPOINT_URL", host, addr.Bucket, c.regionOf(addr.Bucket))
	case code == "RequestTimeTooSkewed":
		return permanentf(nil, "%s rejects the time of the request: set the clock of this machine", host)
	case (code == "AccessDenied" || code == "Forbidden") && c.credentials.isAnonymous():
		return permanentf(fs.ErrPermission, "access to %s is denied without credentials%s: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE",
			addr, response.denialReason())
	case code == "AccessDenied", code == "Forbidden":
		return permanentf(fs.ErrPermission, "access to %s is denied%s: check the policies of the bucket and of the access key", addr, response.denialReason())
	case code == "InvalidObjectState":
		return permanentf(fs.ErrPermission, "%s is archived: restore it first", addr)
	case status >= 500 && status != http.StatusNotImplemented, status == 408, status == 429, status == 499: // 499 is the nonstandard "client closed request"
	case code == "RequestTimeout", code == "IncompleteBody", code == "OperationAborted", code == "ConditionalRequestConflict":
	case code == "InternalError", code == "SlowDown":
	default:
		return permanentf(fs.ErrPermission, "%s rejects the request for %s: %.200s (%s)", host, addr, response.message, code)
	}
	return errors.New(c.credentials.redact(fmt.Sprintf("the object store at %s fails: %.200s (%s)", host, response.message, response.code)))
}

// rootCause returns the underlying error of a failed request, without the prefixes that the SDK and net/http add.
func rootCause(err error) error {
	if urlErr, ok := errors.AsType[*url.Error](err); ok {
		err = urlErr.Err
	} else if responseErr, ok := errors.AsType[*smithyhttp.ResponseError](err); ok {
		err = responseErr.Err
	}
	if syscallErr, ok := errors.AsType[*os.SyscallError](err); ok {
		return syscallErr.Err
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("it closed the connection")
	}
	return store.NetworkCause(err)
}

// requestBuildError returns the reason why the SDK could not build a request from the settings. It returns nil if the
// request was sent, in which case the SDK wraps any failure in a ResponseError.
func requestBuildError(err error) error {
	op, failed := errors.AsType[*smithy.OperationError](err)
	if _, wasSent := errors.AsType[*smithyhttp.ResponseError](err); failed && !wasSent {
		return op.Err
	}
	return nil
}
