package largefile

// A node downloads an object from the store itself:
//
//  1. The node asks the tap's node for the object's location, and gets a GET request that is bound to the object's version.
//  2. Before its first download, it sends a HEAD request. Only the right store can respond with the version.
//  3. It resumes a broken download at its offset, each time with a new signature.
//
// Whatever does not succeed that way is left to the tap's node, which streams the rest. So there is one place that decides what
// a changed, missing or forbidden object means.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"weir/internal/base/wait"
	"weir/internal/record/fileref"
	"weir/internal/ship"
)

// The values of fileKey.Sign.
const signGet, signProbe = "get", "probe"

// A Grant is the response to a request for a signature. It has neither field if the object cannot serve as a probe.
type Grant struct {
	Request *SignedRequest `json:"request,omitempty"`
	// Obstacle says why the tap signs no request for any object.
	Obstacle string `json:"obstacle,omitempty"`
}

// requestGrant asks r.node to sign a request. A tap that is not on a cluster gives the zero value.
func (r *request) requestGrant(ctx context.Context, sign string) (grant Grant, _ error) {
	key := r.fileKey
	key.Sign = sign
	location, err := r.cfg.Store.LocateFile(ctx, r.node, key.encode())
	if r.grantErr = err; err != nil || location.Reply == nil {
		return grant, err
	}
	return grant, json.Unmarshal(location.Reply, &grant)
}

// signForPeer responds to requestGrant.
func signForPeer(ctx context.Context, inputs Inputs, key fileKey, ref fileref.Ref) (ship.Location, error) {
	if inputs.SignObject == nil {
		return ship.Location{}, nil
	}
	grant, err := inputs.SignObject(ctx, string(key.Path), ref, key.Sign == signProbe)
	reply, _ := json.Marshal(grant) // cannot fail for strings
	return ship.Location{Reply: reply}, err
}

// isExpectedVersion reports whether a response has the ETag of the reference. A store marks that as weak if it decompresses.
func (r *request) isExpectedVersion(res *http.Response) bool {
	return strings.Trim(strings.TrimPrefix(res.Header.Get("ETag"), "W/"), `"`) == r.ref.Version
}

// downloadDirectly writes as much of an object to dst as it can get from the store. r.node must be set.
func (r *request) downloadDirectly(ctx context.Context, dst *downloadWriter) (isComplete bool) {
	if r.ref.Kind != fileref.Object || r.ref.Version == "" || r.node == r.cfg.Self {
		return false
	}
	route := r.scope.route(routeKey{r.cfg.Self, r.node})
	if !route.isOpen(ctx, func() { r.probeStore(ctx, route) }) {
		return false
	}
	backoff := wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}
	for progressAt, wasForbidden := time.Now(), false; ; {
		grant, err := r.requestGrant(ctx, signGet)
		if err != nil || grant.Request == nil {
			return false
		}
		from := dst.received
		err = r.getRest(ctx, *grant.Request, dst)
		_, hasResponse := errors.AsType[statusError](err)
		switch isForbidden := err == statusError(http.StatusForbidden); {
		case err == nil, dst.err != nil, ctx.Err() != nil:
			return err == nil
		case dst.received > from:
			progressAt, wasForbidden = time.Now(), false
			backoff.Reset()
		case isForbidden && !wasForbidden: // The signature may have expired.
			wasForbidden = true
		case !isTransient(err):
			return false
		case time.Since(progressAt) >= directRetryPeriod:
			if !hasResponse {
				route.forget()
			}
			return false
		}
		if wait.Sleep(ctx, backoff.Next()) != nil {
			return false
		}
	}
}

// probeStore finds out whether this node reaches the tap's store, unless the object has changed, or the tap's node is busy.
func (r *request) probeStore(ctx context.Context, route *storeRoute) {
	grant, _ := r.requestGrant(ctx, signProbe) // After an error, the next object is tried.
	if grant.Obstacle != "" {
		route.record(grant.Obstacle)
	} else if grant.Request != nil {
		err := grant.Request.probe(ctx, func(res *http.Response, _ io.Reader) bool { return r.isExpectedVersion(res) })
		if ctx.Err() == nil {
			route.record(describeObstacle(err))
		}
	}
}

// getRest makes one request for the bytes that dst lacks.
func (r *request) getRest(ctx context.Context, get SignedRequest, dst *downloadWriter) error {
	header, from := make(http.Header), dst.received
	if from > 0 {
		header.Set("Range", fmt.Sprintf("bytes=%d-", from))
	}
	return get.send(ctx, directStallTimeout, header, nil, func(res *http.Response, body io.Reader) error {
		// A store may ignore If-Match or Range, or decompress the object.
		startsAtOffset := from == 0 || strings.HasPrefix(res.Header.Get("Content-Range"), fmt.Sprintf("bytes %d-", from))
		if !r.isExpectedVersion(res) || !startsAtOffset || res.ContentLength != r.ref.Size-from {
			return errOtherServer
		}
		_, err := io.Copy(dst, body)
		return err
	})
}
