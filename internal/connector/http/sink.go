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

	"weir/internal/connector/store"
	"weir/internal/failure/breaker"
	"weir/internal/failure/exitcode"
	"weir/internal/worker/endpoint"
	"weir/stream"
)

// SinkConfig says where and how an HTTP sink posts its records.
type SinkConfig struct {
	// URL is an http or https URL. A user and password in it are sent as basic authentication. {json:FIELD} in its path
	// or query is replaced by that field of the record, in which case each line of a block is a separate request.
	URL     string
	Method  string // "" means POST
	Header  map[string]string
	Timeout time.Duration // for one request, including its response; 0 means 30 s
	Ordered bool          // Post a record only after the previous one was accepted or dead-lettered.

	// Dead lists the statuses that make a dead letter, and Retry those that cause a later retry. Both override the
	// default meaning of a status.
	Dead, Retry []int
	// Attempts is the role's number of attempts. A failure that may be the fault of either the endpoint or the record makes a
	// dead letter only at the last one. With 0, every attempt counts as the last.
	Attempts int
}

const (
	// maxConcurrentPosts is how many requests may be in flight. It is enough to hide the round-trip time, and few
	// enough for a server with one thread per request.
	maxConcurrentPosts = 16
	// maxDiscardBytes is how much of a response body is read so that its connection can be reused. If the body is longer,
	// the connection is closed.
	maxDiscardBytes = 64 << 10
	// discardTimeout is how long to wait for the rest of a response once its status is known.
	discardTimeout = time.Second
	// maxCachedOutcomes is how many records of partly failed Writes are remembered: two of the largest batches, which
	// have 4096 records. Eviction costs repeated requests, which the idempotency key makes harmless.
	maxCachedOutcomes = 8192
)

// NewSink returns a sink that posts each record to an endpoint, up to 16 concurrently. A block of lines is one request
// body. The Idempotency-Key header is the record's ID in 80 hex digits, and is the same on every attempt, so a record
// that is delivered twice is posted twice with the same key.
//
// A 2xx response acks the record. Whether the record is durable by then is up to the endpoint. The sink retries if it
// cannot connect, or if the response calls for a retry, and it honors Retry-After.
// An untrusted certificate is a *stream.ConfigError.
// Errors never show a header, or the user, password, path or query of the URL.
//
// A block that is rejected or too large (413) is bisected, down to single lines. Only the lines that are rejected on
// their own become dead letters. The idempotency key of a part ends with its range of lines, as in -0-499.
//
// A response such as 400, 404 or 500, a redirect that is not followed, or no response at all uses one of the record's
// attempts, unless the circuit breaker of the sink's role is open.
func NewSink(cfg SinkConfig) (stream.Sink, error) {
	cfg.Timeout = cmp.Or(cfg.Timeout, store.ResponseTimeout)
	s := &sink{cfg: cfg, outcomes: make(map[stream.ID]cachedOutcome)}
	var err error
	s.client, err = endpoint.New(endpoint.Config{
		URL: cfg.URL, Method: cfg.Method, Header: cfg.Header, Dead: cfg.Dead, Retry: cfg.Retry, Timeout: cfg.Timeout,
		Attempts: cfg.Attempts, Conns: maxConcurrentPosts, Ordered: cfg.Ordered, Post: s.post,
	})
	if err != nil {
		return nil, err
	}
	return s, nil
}

type sink struct {
	store.NoDedup // The sink stores no dedup set, and relies on the idempotency key instead.
	cfg           SinkConfig
	client        *endpoint.Client
	outcomes      map[stream.ID]cachedOutcome // for the records of failed Writes
}

// CalledService gives the sink's role a breaker. The sink reports each request itself, because a Write has thousands.
func (s *sink) CalledService() (breaker.Service, bool) {
	return breaker.Service{IsEndpoint: true, Caches: true, ProbesBlocks: true}, true
}

// A cachedOutcome is the result of posting one record in a Write that failed.
type cachedOutcome struct {
	err       error // nil if the record was accepted
	batchSize int   // the number of records in that Write
}

// Write posts the records. If some fail, the caller bisects the batch with smaller Writes to find them. Those Writes
// reuse the cached outcomes, and post nothing twice.
func (s *sink) Write(ctx context.Context, records []stream.Record, _ stream.Seen) error {
	if len(s.outcomes) > maxCachedOutcomes {
		clear(s.outcomes)
	}
	results := s.postAll(ctx, records)
	err := mostSevere(results)
	if ctx.Err() != nil && err != nil {
		err = context.Cause(ctx)
	}
	for i := range records {
		if err == nil || len(records) == 1 {
			delete(s.outcomes, records[i].ID)
		} else if results[i] == nil || isRecordSpecific(results[i]) {
			s.outcomes[records[i].ID] = cachedOutcome{results[i], len(records)}
		}
	}
	return err
}

// isRecordSpecific reports whether an error concerns only its own record, and implies nothing about the others. Such a
// record is either poison or deferred, which means that it is retried later while the others proceed.
func isRecordSpecific(err error) bool { return stream.IsPoison(err) || stream.IsDeferred(err) }

// postAll posts the records that have no cached outcome, and returns the result for each record. A nil result means
// that the record was accepted.
func (s *sink) postAll(ctx context.Context, records []stream.Record) []error {
	results := make([]error, len(records))
	var stopPosting atomic.Bool // set when further requests would be useless or out of order
	var g errgroup.Group        // Every request ends within its timeout.
	g.SetLimit(maxConcurrentPosts)
	if s.cfg.Ordered {
		g.SetLimit(1)
	}
	for i := range records {
		// A deferred record is posted again, unless this Write is smaller and thus part of the bisection that is
		// looking for it.
		if previous, cached := s.outcomes[records[i].ID]; cached && (!stream.IsDeferred(previous.err) || len(records) < previous.batchSize) {
			results[i] = previous.err
			if previous.err != nil && s.cfg.Ordered {
				_ = g.Wait() // Let the earlier records be posted first.
				stopPosting.Store(true)
			}
			continue
		}
		results[i] = errNotTried
		g.Go(func() error {
			if stopPosting.Load() || ctx.Err() != nil {
				return nil
			}
			results[i] = s.deliver(ctx, &records[i])
			if results[i] != nil && (s.cfg.Ordered || !isRecordSpecific(results[i])) {
				stopPosting.Store(true)
			}
			return nil
		})
	}
	_ = g.Wait() // The errors are in results.
	return results
}

// deliver posts a record, reports the result to the role's breaker, and returns it with the meaning that stream.Sink gives
// to errors.
func (s *sink) deliver(ctx context.Context, r *stream.Record) error {
	guard, hasBreaker := breaker.GuardOf[stream.Record](ctx)
	if s.client.NeedsNoRequest(r) {
		return nil
	}
	err := s.client.Deliver(ctx, r, func([]byte) error { return nil })
	if err == nil {
		guard.Succeeded(r)
		return nil
	}
	if ctx.Err() != nil || stream.IsPoison(err) || stream.ExitCode(err) == exitcode.Config {
		return err
	}
	d, isDecided := breaker.DecisionOf(err)
	if !isDecided {
		d = guard.CallFailed(r, err)
	}
	retryAfter, isRetry := stream.RetryAfter(err)
	switch {
	case isRetry && !hasBreaker: // The entire Write is retried.
		return err
	case isRetry || d.Action == breaker.Hold || d.Action == breaker.Stop:
		err = stream.Defer(retryAfter, err)
	case d.Action == breaker.UseAttempt || !hasBreaker && r.Attempt < s.cfg.Attempts:
		err = stream.Doubt(0, err)
	default:
		err = stream.Poison(err)
	}
	return breaker.MarkDecided(err, d)
}

var errNotTried = errors.New("not sent, because an earlier request failed")

// mostSevere returns the most severe error. From most to least severe, the order is: configuration error, retry,
// poison, deferral.
func mostSevere(results []error) error {
	// An error's class is given by its exit code: Busy stands for a retry, and Data for a poison record.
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

// post sends one request. It is the sink's endpoint.Config.Post function.
func (s *sink) post(ctx context.Context, q *endpoint.Request) ([]byte, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, s.cfg.Timeout, fmt.Errorf("no response for %v", s.cfg.Timeout))
	defer cancel()
	q.ContentType = "application/octet-stream"
	q.Header = map[string]string{"Idempotency-Key": store.HexID(q.Record.ID) + q.Part} // Part is the range of lines of a bisected block, or ""
	resp, connected, err := s.client.Do(ctx, q)
	switch {
	case err == nil:
	case stream.ExitCode(err) == exitcode.Config:
		return nil, err
	case !connected:
		return nil, stream.Retry(0, store.NetworkCause(err))
	default:
		return nil, store.NetworkCause(err)
	}
	defer resp.Body.Close()
	discardTimer := time.AfterFunc(discardTimeout, cancel)
	defer discardTimer.Stop()
	err = s.client.ClassifyResponse(q, resp)
	_, _ = io.CopyN(io.Discard, resp.Body, maxDiscardBytes)
	return nil, err
}

// Close closes the connections. There is nothing to flush, because records are acked only after their response.
func (s *sink) Close() error {
	s.client.Close()
	return nil
}
