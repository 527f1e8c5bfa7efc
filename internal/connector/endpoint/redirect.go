package endpoint

import (
	"context"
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
		target := c.followableTarget(resp)
		if target == nil || redirects == maxRedirects {
			return resp, true, nil
		}
		_, _ = io.CopyN(io.Discard, resp.Body, maxErrorBodyBytes) // lets the connection be reused
		_ = resp.Body.Close()
		if err := stream.Pace(ctx, 1); err != nil { // The next request waits for the role's rate limit.
			return nil, true, err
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
	case req.Method != http.MethodGet && req.Method != http.MethodHead:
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

// describeRedirect says where a response with a 3xx status leads, and why it was not followed. It leaves out the target's
// user and query, which may hold credentials.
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
	shown := url.URL{Scheme: target.Scheme, Host: target.Host, Path: target.Path}
	return fmt.Sprintf("the redirect to %.200s is not followed, because %s", shown.String(), obstacle)
}
