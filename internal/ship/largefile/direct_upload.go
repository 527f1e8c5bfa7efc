package largefile

// The node that has made a file uploads it, and the sink's node stays in charge:
//
//  1. The sink starts a multipart upload under the name that it has chosen.
//  2. Before a node's first part, the sink has it list the parts of that upload. Only the right store knows the upload.
//  3. For each part, the sink sends a signed request and a range to the node, which responds with the part's ETag.
//  4. The sink completes the upload with those ETags.
//
// Parts are invisible until step 4, and no signature permits that step. A node that is presumed dead can therefore publish nothing.

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/json"
	"encoding/xml"
	"errors"
	"io"
	"net/http"
	"time"

	"weir/internal/base/wait"
	"weir/internal/record/fileref"
	"weir/internal/ship"
	"weir/topology"
)

// maxProbeResponseBytes is enough for the list of an upload without parts.
const maxProbeResponseBytes = 16 << 10

// ErrNoDirectUpload means that the sink must fetch the file and upload it itself.
var ErrNoDirectUpload = errors.New("the node that has the file cannot upload it")

// partOrder tells the node of an output to send a request to the store.
type partOrder struct {
	Request SignedRequest `json:"request"`
	// UploadID is set for a probe, whose response must name it. Otherwise the request gets a range of the file.
	UploadID string `json:"upload_id,omitempty"`
	Offset   int64  `json:"offset,omitempty"`
	Size     int64  `json:"size,omitempty"`
}

// partResult is the response to a partOrder.
type partResult struct {
	ETag    string `json:"etag,omitempty"`
	Failure string `json:"failure,omitempty"`
	// IsUnreachable is set with Failure if the store has not responded at all.
	IsUnreachable bool `json:"unreachable,omitempty"`
}

// A DirectUpload has another node upload the parts of one of its outputs.
type DirectUpload struct {
	request *request
	route   *storeRoute
}

// NewDirectUpload returns nil unless a reference is to the output of another node, which may be able to reach the store.
// obstacle says why no node may be given a signed request, or is "".
func (s *Scope) NewDirectUpload(header map[string]string, obstacle string) *DirectUpload {
	r := s.newRequest(header)
	if r.node = topology.NodeID(r.ref.Owner); r.ref.Kind != fileref.Output || r.node == r.cfg.Self {
		return nil
	}
	route := s.route(routeKey{r.node, r.cfg.Self})
	if obstacle != "" {
		route.record(obstacle)
	}
	if isDirect, isKnown := route.state(); isKnown && !isDirect {
		return nil
	}
	return &DirectUpload{r, route}
}

// Probe returns ErrNoDirectUpload unless the node reaches the store. Only the first upload of a node calls signListing, which
// signs the request that lists its parts.
func (u *DirectUpload) Probe(ctx context.Context, uploadID string, signListing func() (SignedRequest, error)) error {
	isOpen := u.route.isOpen(ctx, func() {
		listing, err := signListing()
		if err != nil {
			return
		}
		if result, err := u.order(ctx, partOrder{Request: listing, UploadID: uploadID}); err == nil {
			u.route.record(result.Failure)
		}
	})
	if !isOpen {
		return ErrNoDirectUpload
	}
	return nil
}

// UploadPart has the node send a range of the file with put, and returns the part's ETag. Any failure is ErrNoDirectUpload. The
// sink then meets its cause itself, and can classify it.
func (u *DirectUpload) UploadPart(ctx context.Context, put SignedRequest, offset, size int64) (etag string, _ error) {
	result, err := u.order(ctx, partOrder{Request: put, Offset: offset, Size: size})
	if result.IsUnreachable {
		u.route.forget()
	}
	if err != nil || result.ETag == "" {
		return "", ErrNoDirectUpload
	}
	return result.ETag, nil
}

func (u *DirectUpload) order(ctx context.Context, order partOrder) (result partResult, _ error) {
	r := u.request
	location, err := r.cfg.Store.AwaitFile(ctx, r.node, fileKey{Ref: r.fileKey.Ref, Part: &order}.encode())
	if err != nil {
		return result, err
	}
	err = json.Unmarshal(location.Reply, &result)
	return result, err
}

// uploadForPeer carries out an order for an output of this node.
func (s *Service) uploadForPeer(ctx context.Context, ref fileref.Ref, order partOrder) (ship.Location, error) {
	var result partResult
	var err error
	if order.UploadID != "" {
		err = order.Request.probe(ctx, func(_ *http.Response, body io.Reader) bool {
			var listing struct {
				UploadID string `xml:"UploadId"`
			}
			return xml.NewDecoder(io.LimitReader(body, maxProbeResponseBytes)).Decode(&listing) == nil && listing.UploadID == order.UploadID
		})
	} else if content, isHeld := s.heldContent(ref.Digest); isHeld {
		result.ETag, err = putPart(ctx, order, bytes.NewReader(content))
	} else {
		f, openErr := s.openOutput(ref.Digest)
		if openErr != nil {
			return ship.Location{}, openErr
		}
		defer f.Close()
		result.ETag, err = putPart(ctx, order, f)
		// Nobody compares these bytes with the digest, so the file must still be the one that was hashed.
		if info, statErr := f.Stat(); statErr != nil || versionOf(info) != ref.Version {
			return ship.Location{}, ship.ErrNotServed
		}
	}
	_, hasResponse := errors.AsType[statusError](err)
	result.Failure, result.IsUnreachable = describeObstacle(err), err != nil && !hasResponse
	reply, _ := json.Marshal(result) // cannot fail for these types
	return ship.Location{Reply: reply}, ctx.Err()
}

// putPart uploads a range of content, and retries transient failures. The store checks the bytes against their MD5 sum.
func putPart(ctx context.Context, order partOrder, content io.ReaderAt) (etag string, _ error) {
	sum := md5.New()
	if _, err := io.CopyN(sum, io.NewSectionReader(content, order.Offset, order.Size), order.Size); err != nil {
		return "", err
	}
	header := http.Header{"Content-Md5": {base64.StdEncoding.EncodeToString(sum.Sum(nil))}}
	backoff := wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}
	for retryUntil := (time.Time{}); ; {
		body := io.NewSectionReader(content, order.Offset, order.Size)
		err := order.Request.send(ctx, directStallTimeout, header, body, func(res *http.Response, _ io.Reader) error {
			etag = res.Header.Get("ETag")
			return nil
		})
		if retryUntil.IsZero() { // The first attempt may take long, and still deserves a second.
			retryUntil = time.Now().Add(directRetryPeriod)
		}
		if err == nil || !isTransient(err) || time.Now().After(retryUntil) || wait.Sleep(ctx, backoff.Next()) != nil {
			return etag, err
		}
	}
}
