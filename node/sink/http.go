package sink

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/node/post"
	"weir/stream"
)

// HTTPConfig says where a sink posts to.
type HTTPConfig struct {
	URL     string // http or https; a user and password in it are sent as basic authentication
	Header  map[string]string
	Timeout time.Duration // for one request, its answer included; 0 = 30 s
	Ordered bool          // a record is posted only when the one before it was taken, or is a dead letter
}

// Limits of posting.
const (
	// postsMax is how many requests are under way at once: enough to hide a round trip, and few
	// for a server that has a thread for each.
	postsMax = 16
	// answerBytesMax is how much of an answer is read so that its connection can be used again, in
	// bytes; of a longer one the connection is closed.
	answerBytesMax = 64 << 10
	// drainWithin is how long the rest of an answer is waited for once its status is known.
	drainWithin = time.Second
	// takenMax is how many records of Writes that failed in part are remembered as taken: two of
	// the largest batches (4096). Forgetting costs requests, which their key makes harmless.
	takenMax = 8192
	// faultMin is how long an answer is waited out that may be the endpoint's fault, though the endpoint
	// takes other records: longer than one of several servers behind an address is bad.
	faultMin = 10 * time.Second
	// faultsMax is how many lines of a block are posted for nothing but such answers before it is the endpoint's.
	faultsMax = 3
)

// HTTP is a sink that posts each record to an endpoint, up to 16 at once; a block of lines is one body.
// Idempotency-Key is the record's ID in 80 hex digits, the same on every attempt. So a record that comes twice is
// posted twice with one key.
//
// 2xx acks the record. Whether it is durable then is up to the endpoint. The sink waits if there is no connection, no
// answer in time, or an answer that asks for later (post.Outcome), as long as Retry-After says. Another 4xx is a
// stream.Poison. A redirect, which would lose the body, and a certificate that is not trusted are a
// *stream.ConfigError. No error shows a header, or the URL's user, password or query.
//
// A block that is refused, or too large (413), is posted in halves, down to its lines. The lines that are refused
// alone are the dead letter. The key of a part has the numbers of its lines at its end, as in -0-499.
//
// An answer such as 500 may be the fault of the endpoint or of the record. The sink waits for faultMin. Then the
// record is to blame if the endpoint takes others, and after patienceMax in any case.
func HTTP(cfg HTTPConfig) (stream.Sink, error) {
	name, err := post.Name(cfg.URL)
	if err != nil {
		return nil, err
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.MaxIdleConnsPerHost = postsMax
	transport.MaxResponseHeaderBytes = post.HeaderBytesMax
	s := &endpoint{
		cfg:   cfg,
		name:  name,
		taken: make(map[stream.ID]bool), blamed: make(map[stream.ID]bool),
		client: http.Client{
			Transport:     transport,
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
	}
	s.cfg.Timeout = cmp.Or(cfg.Timeout, serverTimeout)
	return s, nil
}

type endpoint struct {
	unseen
	cfg    HTTPConfig
	name   string // in errors
	client http.Client
	taken  map[stream.ID]bool // of Writes that failed: what is not to be posted again
	blamed map[stream.ID]bool // its faults are its own
	since  time.Time          // since when each Write had a fault; zero: the last had none
	faulty atomic.Bool        // there was a fault since then
	takes  atomic.Bool        // the endpoint took what was posted later
}

// fault is an answer that is the endpoint's fault or the record's.
type fault struct{ error }

// Write posts the records. Where some fail, those that were taken are not posted again when they
// come once more.
func (s *endpoint) Write(ctx context.Context, rs []stream.Record, _ stream.Seen) error {
	results := s.postAll(ctx, rs)
	block := len(rs) == 1 && !rs[0].IsFile() && bytes.Contains(rs[0].Body, newline)
	if block && (stream.IsPoison(results[0]) || isFault(results[0]) && s.waited() >= faultMin) {
		results[0] = s.sift(ctx, &rs[0], results[0])
	}
	s.judge(rs, results)
	err := worst(results)
	if ctx.Err() != nil && err != nil {
		err = context.Cause(ctx)
	}
	if len(s.taken)+len(rs) > takenMax {
		clear(s.taken)
		clear(s.blamed)
	}
	for i := range rs {
		if err == nil || len(rs) == 1 && stream.IsPoison(err) {
			delete(s.taken, rs[i].ID)
			delete(s.blamed, rs[i].ID)
		} else if results[i] == nil {
			s.taken[rs[i].ID] = true
		}
	}
	return err
}

// postAll posts those records that were not taken yet, and returns what became of each; nil: it was taken.
func (s *endpoint) postAll(ctx context.Context, rs []stream.Record) []error {
	results := make([]error, len(rs))
	var standing atomic.Bool // no further request is any use now
	var g errgroup.Group     // each request ends by its timeout
	if g.SetLimit(postsMax); s.cfg.Ordered {
		g.SetLimit(1)
	}
	for i := range rs {
		if s.taken[rs[i].ID] {
			continue
		}
		results[i] = errNotTried
		g.Go(func() error {
			if standing.Load() || ctx.Err() != nil {
				return nil
			}
			results[i] = s.post(ctx, &rs[i], rs[i].Body, "")
			if results[i] != nil && (s.cfg.Ordered || !isFault(results[i]) && !stream.IsPoison(results[i])) {
				standing.Store(true)
			}
			return nil
		})
	}
	_ = g.Wait() // its errors are in results
	return results
}

// judge decides whose fault each fault is: the record's, if the endpoint takes others meanwhile, or after patienceMax.
func (s *endpoint) judge(rs []stream.Record, results []error) {
	if !slices.ContainsFunc(results, isFault) {
		s.since = time.Time{}
		s.faulty.Store(false)
		s.takes.Store(false)
		return
	}
	waited := s.waited()
	own := waited >= patienceMax || waited >= faultMin && s.takes.Load()
	for i, err := range results {
		switch {
		case !isFault(err):
		case own || s.blamed[rs[i].ID]:
			s.blamed[rs[i].ID] = true
			results[i] = stream.Poison(err)
		default:
			results[i] = stream.Retry(0, err)
		}
	}
}

// waited is for how long each Write has had a fault.
func (s *endpoint) waited() time.Duration {
	if s.since.IsZero() {
		s.since = time.Now()
	}
	return time.Since(s.since)
}

func isFault(err error) bool {
	_, is := err.(fault)
	return is
}

// sift posts the lines of a refused block in parts, as large as the endpoint takes them.
func (s *endpoint) sift(ctx context.Context, r *stream.Record, why error) error {
	lines := bytes.Split(r.Body, newline)
	var refused post.Refused
	alone := 0 // lines that are the endpoint's fault or their own
	err := refused.Sift(lines, 0, stream.Poison(why), func(lo, hi int) error {
		err := s.post(ctx, r, bytes.Join(lines[lo:hi], newline), fmt.Sprintf("-%d-%d", lo, hi-1))
		if !isFault(err) {
			return err
		}
		if hi-lo == 1 {
			alone++
		}
		if alone == faultsMax && !s.takes.Load() && s.waited() < patienceMax {
			return err // it takes nothing now
		}
		return stream.Poison(err)
	})
	if err == nil && alone > 0 && !s.takes.Load() && s.waited() < patienceMax {
		return why
	}
	return cmp.Or(err, refused.Err())
}

var errNotTried = errors.New("not tried, as others failed")

// Exit codes of the errors that a Write may return.
const exitPoison, exitRetry, exitConfig = 65, 75, 78

// worst is the error that says what to do about all: nothing helps, wait, one is to blame.
func worst(results []error) error {
	for _, code := range [...]int{exitConfig, exitRetry, exitPoison} {
		for _, err := range results {
			if err != nil && stream.ExitCode(err) == code {
				return err
			}
		}
	}
	for _, err := range results {
		if err != nil {
			return err
		}
	}
	return nil
}

// post posts a record, or the part of it that its key says.
func (s *endpoint) post(ctx context.Context, r *stream.Record, body []byte, part string) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
	defer cancel()
	after := s.faulty.Load()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.cfg.URL, bytes.NewReader(body))
	if err != nil {
		return &stream.ConfigError{Err: fmt.Errorf("%s: the URL cannot be used", s.name)}
	}
	req.Header.Set("Content-Type", "application/octet-stream")
	req.Header.Set("User-Agent", "weir")
	post.SetHeaders(req.Header, r.Header)
	for name, value := range s.cfg.Header {
		req.Header.Set(name, value)
	}
	req.Header.Set("Idempotency-Key", hex.EncodeToString(appendID(nil, r.ID))+part)
	resp, err := s.client.Do(req)
	if err != nil {
		if ue, ok := errors.AsType[*url.Error](err); ok {
			err = ue.Err // without the URL
		}
		if ctx.Err() == context.DeadlineExceeded {
			err = fmt.Errorf("no answer for %v", s.cfg.Timeout)
		}
		if errors.Is(err, io.EOF) {
			err = errors.New("the connection was closed without an answer")
		}
		if ce, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
			return &stream.ConfigError{Err: fmt.Errorf("%s: %w", s.name, ce)}
		}
		return stream.Retry(0, fmt.Errorf("%s: %w", s.name, network(err)))
	}
	enough := time.AfterFunc(drainWithin, cancel)
	defer enough.Stop()
	var start [post.AnswerShown]byte
	n, _ := io.ReadFull(resp.Body, start[:])
	_, _ = io.CopyN(io.Discard, resp.Body, answerBytesMax)
	_ = resp.Body.Close()
	if err = post.Outcome(resp, start[:n], time.Now()); err == nil {
		if after {
			s.takes.Store(true)
		}
		return nil
	}
	err = fmt.Errorf("%s: %w", s.name, err)
	if stream.ExitCode(err) == 0 {
		s.faulty.Store(true)
		err = fault{err}
	}
	return err
}

// Close closes the connections. All that was acked was answered.
func (s *endpoint) Close() error {
	s.client.CloseIdleConnections()
	return nil
}
