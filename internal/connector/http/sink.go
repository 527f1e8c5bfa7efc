package http

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/internal/connector/endpoint"
	"weir/internal/connector/store"
	"weir/internal/exitcode"
	"weir/stream"
)

// SinkConfig says where a sink posts to.
type SinkConfig struct {
	// URL is http or https. A user and password in it are sent as basic authentication. {json:FIELD} in its path or query stands
	// for that field of the record: then each line of a block is a request.
	URL     string
	Method  string // "" = POST
	Header  map[string]string
	Timeout time.Duration // for one request, its answer included; 0 = 30 s
	Ordered bool          // a record is posted only when the one before it was taken, or is a dead letter

	Dead, Retry []int // statuses that make a dead letter, and that ask for later, whatever they mean otherwise
	Attempts    int   // of the role: a record has them all where the fault may be the endpoint's; 0: it need not
}

// Limits of posting.
const (
	// sinkPostsMax is how many requests are under way at once: enough to hide a round trip, and few
	// for a server that has a thread for each.
	sinkPostsMax = 16
	// answerBytesMax is how much of an answer is read so that its connection can be used again, in
	// bytes; of a longer one the connection is closed.
	answerBytesMax = 64 << 10
	// drainWithin is how long the rest of an answer is waited for once its status is known.
	drainWithin = time.Second
	// knownMax is how many records of Writes that failed in part are remembered: two of
	// the largest batches (4096). Forgetting costs requests, which their key makes harmless.
	knownMax = 8192
	// faultMin is how long an answer is waited out that may be the endpoint's fault, though the endpoint
	// takes other records: longer than one of several servers behind an address is bad.
	faultMin = 10 * time.Second
	// faultPause is the shortest pause of such a record once its attempts are spent.
	faultPause = time.Second
)

// NewSink returns a sink that posts each record to an endpoint, up to 16 at once; a block of lines is one body.
// Idempotency-Key is the record's ID in 80 hex digits, the same on every attempt. So a record that comes twice is
// posted twice with one key.
//
// 2xx acks the record. Whether it is durable then is up to the endpoint. The sink waits if there is no connection,
// or an answer that asks for later (post.Outcome), as long as Retry-After says. Another 4xx is a
// stream.Poison. A redirect, which would lose the body, and a certificate that is not trusted are a
// *stream.ConfigError. No error shows a header, or the URL's user, password, path or query.
//
// A block that is refused, or too large (413), is posted in halves, down to its lines. The lines that are refused
// alone are the dead letter. The key of a part has the numbers of its lines at its end, as in -0-499.
//
// An answer such as 404 or 500, or none at all, may be the fault of the endpoint or of the record. The record waits, and others
// go on. It is to blame if the endpoint takes these, and for a 5xx after 5 minutes in any case.
func NewSink(cfg SinkConfig) (stream.Sink, error) {
	cfg.Timeout = cmp.Or(cfg.Timeout, store.ResponseTimeout)
	s := &sink{cfg: cfg, known: make(map[stream.ID]sinkOutcome)}
	var err error
	s.client, err = endpoint.New(endpoint.Config{
		URL: cfg.URL, Method: cfg.Method, Header: cfg.Header, Dead: cfg.Dead, Retry: cfg.Retry, Timeout: cfg.Timeout,
		Attempts: cfg.Attempts, Conns: sinkPostsMax, Ordered: cfg.Ordered, Post: s.post,
	})
	if err != nil {
		return nil, err
	}
	return s, nil
}

type sink struct {
	store.NoDedup
	cfg    SinkConfig
	client *endpoint.Client
	known  map[stream.ID]sinkOutcome // of the records of Writes that failed
}

// sinkOutcome is the result of a record, and the number of records in its Write.
type sinkOutcome struct {
	err   error // nil: it was taken
	among int
}

// Write posts the records. If some fail, the caller finds them by smaller Writes, which reuse the results and post nothing again.
func (s *sink) Write(ctx context.Context, rs []stream.Record, _ stream.Seen) error {
	if len(s.known) > knownMax {
		clear(s.known)
	}
	results := s.postAll(ctx, rs)
	err := worst(results)
	if ctx.Err() != nil && err != nil {
		err = context.Cause(ctx)
	}
	for i := range rs {
		if err == nil || len(rs) == 1 {
			delete(s.known, rs[i].ID)
		} else if results[i] == nil || blamesRecord(results[i]) {
			s.known[rs[i].ID] = sinkOutcome{results[i], len(rs)}
		}
	}
	return err
}

// blamesRecord reports whether an error is about its record, and says nothing of the others.
func blamesRecord(err error) bool { return stream.IsPoison(err) || stream.IsDeferred(err) }

// postAll posts the records of which nothing is known yet, and returns what became of each; nil: it was taken.
func (s *sink) postAll(ctx context.Context, rs []stream.Record) []error {
	results := make([]error, len(rs))
	var standing atomic.Bool // no further request is any use now
	var g errgroup.Group     // each request ends by its timeout
	g.SetLimit(sinkPostsMax)
	if s.cfg.Ordered {
		g.SetLimit(1)
	}
	for i := range rs {
		// A record that has to wait is posted again by any Write that is no part of the search for it.
		if was, known := s.known[rs[i].ID]; known && (!stream.IsDeferred(was.err) || len(rs) < was.among) {
			results[i] = was.err
			if was.err != nil && s.cfg.Ordered {
				_ = g.Wait() // the records before it are posted
				standing.Store(true)
			}
			continue
		}
		results[i] = errNotTried
		g.Go(func() error {
			if standing.Load() || ctx.Err() != nil {
				return nil
			}
			results[i] = s.client.Deliver(ctx, &rs[i], func([]byte) error { return nil })
			if results[i] != nil && (s.cfg.Ordered || !blamesRecord(results[i])) {
				standing.Store(true)
			}
			return nil
		})
	}
	_ = g.Wait() // its errors are in results
	return results
}

var errNotTried = errors.New("not tried, as others failed")

// worst returns the most serious error. The order is: wrong configuration, retry, poison, deferral.
func worst(results []error) error {
	for _, code := range [...]int{exitcode.Config, exitcode.Busy, exitcode.Data} {
		for _, err := range results {
			if stream.ExitCode(err) == code && !stream.IsDeferred(err) {
				return err
			}
		}
	}
	if i := slices.IndexFunc(results, stream.IsDeferred); i >= 0 {
		return results[i]
	}
	return cmp.Or(results...)
}

// post makes a request.
func (s *sink) post(ctx context.Context, q *endpoint.Request) ([]byte, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, s.cfg.Timeout, fmt.Errorf("no answer for %v", s.cfg.Timeout))
	defer cancel()
	q.ContentType = "application/octet-stream"
	q.Header = map[string]string{"Idempotency-Key": store.HexID(q.Record.ID) + q.Part}
	resp, connected, err := s.client.Do(ctx, q)
	switch {
	case err == nil:
	case stream.ExitCode(err) == exitcode.Config:
		return nil, err
	case !connected:
		return nil, stream.Retry(0, store.NetworkCause(err))
	default:
		return nil, &endpoint.AmbiguousError{Err: store.NetworkCause(err), Pause: faultPause, Proven: faultMin, Alone: store.RetryTimeout, Stands: true}
	}
	defer resp.Body.Close()
	enough := time.AfterFunc(drainWithin, cancel)
	defer enough.Stop()
	err = s.client.ClassifyResponse(resp)
	_, _ = io.CopyN(io.Discard, resp.Body, answerBytesMax)
	if err != nil && stream.ExitCode(err) == 0 {
		err = &endpoint.AmbiguousError{Err: err, Pause: faultPause, Proven: faultMin, Alone: store.RetryTimeout, Ever: store.RetryTimeout}
	}
	return nil, err
}

// Close closes the connections. All that was acked was answered.
func (s *sink) Close() error {
	s.client.Close()
	return nil
}
