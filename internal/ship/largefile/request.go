package largefile

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/zeebo/xxh3"

	"weir/internal/base/wait"
	"weir/internal/record/fileref"
	"weir/internal/ship"
	"weir/stream"
	"weir/topology"
)

const (
	// retryPeriod is how long a search or a download is retried without progress. Within that time the link from a dead
	// owner closes, which cancels the call, and the tap of a replayed file starts.
	retryPeriod = 5 * time.Second
	// minRetryDelay and maxRetryDelay bound the backoff between those retries.
	minRetryDelay, maxRetryDelay = 20 * time.Millisecond, time.Second
)

// errLost means that all nodes have responded, and none has the file.
var errLost = ship.Reject("no running node has it: start the node that had it, or read its input again")

// request is one use of a reference.
type request struct {
	scope   *Scope
	cfg     *Config
	ref     fileref.Ref
	fileKey fileKey
	key     []byte          // the encoded fileKey
	name    string          // for messages
	node    topology.NodeID // serves the file; set by locate
	// grantErr is the error of the last request for a signature.
	grantErr error
	// receivedDigest is the digest of a complete download. Unlike ref.Digest, it is that of the content for an object too.
	receivedDigest string
}

func (s *Scope) newRequest(header map[string]string) *request {
	ref, _ := fileref.Of(header)
	key := fileKey{Pipeline: s.pipeline, Ref: header[fileref.Header], Path: []byte(header[fileref.HeaderPath])}
	return &request{scope: s, cfg: &s.service.cfg, ref: ref, fileKey: key, key: key.encode(), name: fileref.Describe(header)}
}

func (r *request) isOwnerInRoster() bool {
	return slices.Contains(r.cfg.Roster(), topology.NodeID(r.ref.Owner))
}

// CopyTo writes the content of a reference to w. If it fails, what it has written may be wrong. The error is a stream.Poison
// if the content is lost, a stream.Defer if it is unavailable, and otherwise that of w.
func (s *Scope) CopyTo(ctx context.Context, header map[string]string, w io.Writer) error {
	return s.newRequest(header).copyUnless(ctx, w, func(*File) bool { return false })
}

// SaveAs is like CopyTo for a new, empty file, but may put another inode at its path instead. The caller must then only
// sync, close and rename dst.
func (s *Scope) SaveAs(ctx context.Context, header map[string]string, dst *os.File) error {
	return s.newRequest(header).copyUnless(ctx, dst, func(local *File) bool { return local.linkOver(dst) })
}

// copyUnless copies the content to w, unless it is on this machine and useInPlace reports true.
func (r *request) copyUnless(ctx context.Context, w io.Writer, useInPlace func(*File) bool) error {
	local, err := r.locate(ctx)
	if err != nil {
		return err
	}
	if local == nil {
		return r.download(ctx, w)
	}
	defer local.Close()
	if useInPlace(local) {
		return nil
	}
	return local.copyTo(ctx, w)
}

// classify turns an error of the file's source into the result for its record.
func (r *request) classify(err error) error {
	if errors.Is(err, ship.ErrRejected) {
		return stream.Poison(fmt.Errorf("cannot read %s: %w", r.name, err))
	}
	return stream.Defer(0, fmt.Errorf("cannot fetch %s: %w", r.name, err))
}

// locate finds a node that serves the file. If this process can open the very same file, locate also returns it.
func (r *request) locate(ctx context.Context) (*File, error) {
	backoff, startedAt := wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}, time.Now()
	location, err := r.queryNodes(ctx)
	for ; err != nil; location, err = r.queryNodes(ctx) {
		if err != errLost && errors.Is(err, ship.ErrRejected) || time.Since(startedAt) >= retryPeriod {
			if err := context.Cause(ctx); err != nil {
				return nil, err
			}
			return nil, r.classify(err)
		}
		if err := wait.Sleep(ctx, backoff.Next()); err != nil {
			return nil, err
		}
	}
	f, err := openRegular(string(location.Path))
	if err != nil {
		return nil, nil
	}
	if info, err := f.Stat(); err != nil || versionOf(info) != location.Version {
		return nil, f.Close()
	}
	local := &File{File: f, request: r, verifiedVersion: r.ref.Version}
	if err := local.verify(ctx); err != nil {
		f.Close()
		return nil, err
	}
	return local, nil
}

// queryNodes queries the owner, and then the other nodes: the file of a dead letter may be anywhere by now. An owner that
// has left the roster comes last. It may be draining, but is usually gone.
func (r *request) queryNodes(ctx context.Context) (ship.Location, error) {
	owner, roster := topology.NodeID(r.ref.Owner), r.cfg.Roster()
	nodes := slices.DeleteFunc(slices.Clone(roster), func(id topology.NodeID) bool { return id == owner })
	if len(nodes) < len(roster) {
		nodes = slices.Insert(nodes, 0, owner)
	} else {
		nodes = append(nodes, owner)
	}
	var rejection, unreachable error
	for _, id := range nodes {
		location, err := r.cfg.Store.LocateFile(ctx, id, r.key)
		switch isRejected := errors.Is(err, ship.ErrRejected); {
		case err == nil, isRejected && id == owner:
			r.node = id
			return location, err
		case isRejected:
			rejection = err
		case !errors.Is(err, ship.ErrNotServed) && slices.Contains(roster, id):
			unreachable = cmp.Or(unreachable, fmt.Errorf("node %s: %w", id, err))
		}
	}
	return ship.Location{}, cmp.Or(unreachable, rejection, errLost)
}

// download streams the file from the store or from r.node to w, resumes if the stream breaks, and verifies the result.
func (r *request) download(ctx context.Context, w io.Writer) error {
	buffered := bufio.NewWriterSize(w, bufferBytes) // The network delivers a few packets at a time.
	dst := r.newDownloadWriter(buffered)
	r.downloadDirectly(ctx, dst)
	backoff := wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}
	for progressAt := time.Now(); ; {
		from, err := dst.received, io.ErrUnexpectedEOF
		if dst.err == nil && from < r.ref.Size {
			err = cmp.Or(r.cfg.Store.StreamFile(ctx, r.node, r.key, from, dst), err)
		}
		switch isComplete := dst.received == r.ref.Size; {
		case dst.err != nil:
			return dst.err
		case isComplete && r.ref.Kind != fileref.Object && formatDigest(dst.hasher.Sum128()) != r.ref.Digest:
			return r.classify(ErrChanged)
		case isComplete:
			r.receivedDigest = formatDigest(dst.hasher.Sum128())
			return buffered.Flush()
		case errors.Is(err, ship.ErrRejected):
			return r.classify(err)
		case dst.received > from:
			progressAt = time.Now()
			backoff.Reset()
		case time.Since(progressAt) >= retryPeriod:
			return r.classify(fmt.Errorf("node %s: %w", r.node, err))
		}
		if err := wait.Sleep(ctx, backoff.Next()); err != nil {
			return err
		}
	}
}

// downloadWriter counts and hashes a download, across all its streams.
type downloadWriter struct {
	request  *request
	w        io.Writer
	hasher   *xxh3.Hasher
	received int64 // bytes
	err      error // ends the download
}

func (r *request) newDownloadWriter(w io.Writer) *downloadWriter {
	return &downloadWriter{request: r, w: w, hasher: xxh3.New()}
}

func (d *downloadWriter) Write(p []byte) (n int, _ error) {
	if int64(len(p)) > d.request.ref.Size-d.received {
		d.err = d.request.classify(ErrChanged)
		return 0, d.err
	}
	n, d.err = d.w.Write(p)
	d.received += int64(n)
	_, _ = d.hasher.Write(p[:n]) // never fails
	return n, d.err
}
