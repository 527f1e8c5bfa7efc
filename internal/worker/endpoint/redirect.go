package endpoint

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"weir/stream"
)

// maxRedirects is how many redirects one request follows, as in net/http.
const maxRedirects = 10

var redirectStatuses = []int{
	http.StatusMovedPermanently, http.StatusFound, http.StatusSeeOther, http.StatusTemporaryRedirect, http.StatusPermanentRedirect,
}

// ErrSeeOther is the failure of a request other than GET or HEAD that gets status 303, or 302, which most web
// frameworks send in its place. None of its lines may be sent again.
var ErrSeeOther = errors.New("the service may have carried out the request")

func onlyReads(method string) bool { return method == http.MethodGet || method == http.MethodHead }

// Do sends a request, and decompresses the body of its response. If it fails, connected reports whether the endpoint may
// have processed the request.
//
// GET and HEAD follow redirects within the endpoint's host. Other methods follow none, because a redirect may turn them
// into a GET. Other hosts must not get the role's headers, which may hold credentials.
func (c *Client) Do(ctx context.Context, q *Request) (resp *http.Response, connected bool, err error) {
	for redirects := 0; ; redirects++ {
		if resp, connected, err = c.send(ctx, q); err != nil {
			return nil, connected, err
		}
		status := resp.StatusCode
		isCarriedOut := status/100 == 2 || status/100 == 3 && !slices.Contains(c.cfg.Retry, status)
		if isCarriedOut && c.cfg.NonIdempotent {
			q.Record.Calls.SetUnrepeatable(true)
		}
		target := c.followableTarget(resp)
		if target == nil || redirects == maxRedirects {
			return resp, true, nil
		}
		_, _ = io.CopyN(io.Discard, resp.Body, maxErrorBodyBytes) // lets the connection be reused
		_ = resp.Body.Close()
		// The next request waits for the role's rate limit. A halt must not interrupt a call that cannot be repeated.
		if err := stream.Pace(ctx, 1); err != nil && !c.cfg.NonIdempotent {
			return nil, true, err
		}
		if status != http.StatusMovedPermanently && status != http.StatusPermanentRedirect {
			q.TemporaryTarget = c.Secrets().Redact(describeTarget(target))
		}
		target.User, q.url = q.url.User, target
	}
}

// followableTarget returns where a response redirects to, or nil if that must not be followed. A status that the user has
// listed keeps the meaning of that list.
func (c *Client) followableTarget(resp *http.Response) *url.URL {
	status := resp.StatusCode
	if !slices.Contains(redirectStatuses, status) || slices.Contains(c.cfg.Dead, status) || slices.Contains(c.cfg.Retry, status) {
		return nil
	}
	target, err := resp.Location()
	if err != nil || redirectObstacle(resp.Request, target) != "" {
		return nil
	}
	return target
}

// redirectObstacle returns why a request must not be repeated at target, or "".
func redirectObstacle(req *http.Request, target *url.URL) string {
	from := req.URL
	isUpgrade := from.Scheme == "http" && target.Scheme == "https"
	switch {
	case !onlyReads(req.Method):
		return "only GET and HEAD follow redirects"
	case !strings.EqualFold(target.Hostname(), from.Hostname()):
		return "it leads to another host"
	case target.Scheme != from.Scheme && !isUpgrade:
		return "it leaves " + from.Scheme
	case portOf(target) != portOf(from) && !isUpgrade:
		return "it leads to another port"
	}
	return ""
}

func portOf(u *url.URL) string {
	switch {
	case u.Port() != "":
		return u.Port()
	case u.Scheme == "https":
		return "443"
	}
	return "80"
}

// describeRedirect says where a response with a 3xx status leads, and why it was not followed.
func describeRedirect(resp *http.Response) string {
	target, err := resp.Location()
	if err != nil || resp.Request == nil {
		return "the response has no usable Location"
	}
	obstacle := redirectObstacle(resp.Request, target)
	switch {
	case obstacle != "":
	case slices.Contains(redirectStatuses, resp.StatusCode):
		obstacle = fmt.Sprintf("it comes after %d others", maxRedirects)
	default:
		obstacle = "its status is no redirect"
	}
	return fmt.Sprintf("the redirect to %s is not followed, because %s", describeTarget(target), obstacle)
}

// rejectLines gives each line in the range [lo, hi) the error of their common request, so that none is posted again.
func (d *deliveryAttempt) rejectLines(lo, hi int, err error) {
	for index := lo; index < hi; index++ {
		d.finished.add(d.partKey(index, index+1), partResult{err: err, isLine: true})
		d.finished.postedAhead = append(d.finished.postedAhead, index)
	}
}

// describeTarget leaves out the user and the query of a redirect's target, which may hold credentials.
func describeTarget(target *url.URL) string {
	return fmt.Sprintf("%.200s", &url.URL{Scheme: target.Scheme, Host: target.Host, Path: target.Path})
}
