package endpoint

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/stream"
)

func errorFor404() error {
	return StatusPolicy{}.Classify(&http.Response{StatusCode: 404, Status: "404"}, nil)
}

// The records are retried in order for an hour, always as their last attempt. Each character of a case is one record:
// the endpoint accepts + and rejects -.
func TestBlameTrackerDeadLettersOnlyBadRecords(t *testing.T) {
	tier.Slow(t)
	many := strings.Repeat("-", 100)
	for records, want := range map[string]int{
		"+-+": 1, "-+": 1, "++-": 1, "+---": 3, "-": 1, many + "+": 100,
		"--": 0, many: 0, "++" + many: 0,
	} {
		synctest.Test(t, func(t *testing.T) {
			var tracker BlameTracker
			done, dead := make(map[int]bool), 0
			for range 720 {
				for i, c := range records {
					if done[i] {
						continue
					}
					var err error
					if c == '-' {
						err = fmt.Errorf("processor p: %w", errorFor404())
					}
					err = tracker.Finish(tracker.Start(stream.ID{Seq: uint64(i)}, ""), true, err)
					if done[i] = !stream.IsDeferred(err); stream.IsPoison(err) {
						dead++
					}
				}
				time.Sleep(5 * time.Second)
			}
			if dead != want {
				t.Errorf("%.20s: %d dead letters, want %d", records, dead, want)
			}
		})
	}
}

// The success of a request that started before the endpoint broke is no evidence that it works now. Also, records that
// arrive one at a time must not all become dead letters.
func TestBrokenEndpointCausesFewDeadLetters(t *testing.T) {
	for pause, want := range map[time.Duration]int{0: 0, time.Minute: maxIsolatedFailures} {
		synctest.Test(t, func(t *testing.T) {
			var tracker BlameTracker
			_ = tracker.Finish(tracker.Start(stream.ID{}, "first"), true, nil)
			slow, dead := tracker.Start(stream.ID{}, "slow"), make(map[int]bool)
			send := func(i int) {
				dead[i] = dead[i] || stream.IsPoison(tracker.Finish(tracker.Start(stream.ID{Seq: uint64(i)}, ""), true, errorFor404()))
			}
			for i := range 100 {
				send(i)
				time.Sleep(pause)
				send(i)
			}
			_ = tracker.Finish(slow, true, nil)
			time.Sleep(time.Hour)
			n := 0
			for i := range 100 {
				if send(i); dead[i] {
					n++
				}
			}
			if n != want {
				t.Errorf("a record each %v: %d dead letters, want %d", pause, n, want)
			}
		})
	}
}

// Bisection waits for the blame delay once, not for each half. A block of which no line is accepted does not become a
// dead letter.
func TestRejectedBlockIsBisected(t *testing.T) {
	for bad, poison := range map[string]bool{"line 77\n": true, "line": false} {
		synctest.Test(t, func(t *testing.T) {
			accepted := 0
			c, _ := New(Config{URL: "http://127.0.0.1", Post: func(_ context.Context, q *Request) ([]byte, error) {
				if strings.Contains(string(q.body)+"\n", bad) {
					return nil, errorFor404()
				}
				accepted += int(stream.Lines(q.body))
				return nil, nil
			}})
			var r stream.Record
			for i := range 1000 {
				r.Body = fmt.Appendf(r.Body, "\nline %d", i)
			}
			r.Body = r.Body[1:]
			discard := func([]byte) error { return nil }
			first := c.Deliver(t.Context(), &r, discard)
			time.Sleep(2 * isolatedRejectionDelay)
			second := c.Deliver(t.Context(), &r, discard)
			if !stream.IsDeferred(first) || stream.IsPoison(second) != poison || poison && accepted != 999 {
				t.Errorf("%q: %v, then %v; %d lines taken", bad, first, second, accepted)
			}
		})
	}
}

// Over HTTP/2, a request whose handler crashes is sent only once, and a retried record gets its own connection.
func TestHTTP2RetryUsesNewConnection(t *testing.T) {
	var bad atomic.Int32
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); string(body) == "bad" {
			bad.Add(1)
			panic(http.ErrAbortHandler)
		}
		fmt.Fprint(w, r.Proto, " ", r.RemoteAddr)
	}))
	s.EnableHTTP2 = true
	s.StartTLS()
	defer s.Close()
	var c *Client
	c, _ = New(Config{URL: s.URL, Timeout: time.Minute, Attempts: 3, Post: func(ctx context.Context, q *Request) ([]byte, error) {
		q.ContentType = "text/plain"
		resp, _, err := c.Do(ctx, q)
		if err != nil {
			return nil, err
		}
		body, err := io.ReadAll(resp.Body)
		return body, errors.Join(err, resp.Body.Close())
	}})
	defer c.Close()
	trusted := s.Client().Transport.(*http.Transport).TLSClientConfig
	c.pooled.TLSClientConfig, c.unpooled.TLSClientConfig = trusted.Clone(), trusted.Clone()
	send := func(body string, attempt int) (got string) {
		_ = c.Deliver(t.Context(), &stream.Record{Attempt: attempt, Out: stream.Out{Body: []byte(body)}}, func(response []byte) error {
			got = string(response)
			return nil
		})
		return got
	}
	first, _, second, retried := send("a", 1), send("bad", 1), send("b", 1), send("c", 2)
	if !strings.HasPrefix(first, "HTTP/2") || second != first || retried == first || retried == "" || bad.Load() != 1 {
		t.Errorf("answers %q, %q and %q; %d requests for the bad one", first, second, retried, bad.Load())
	}
}

func TestErrorsRedactSecretsInResponse(t *testing.T) {
	c, _ := New(Config{URL: "http://127.0.0.1/hook/c4nary"})
	for n := range 300 {
		err := c.statusPolicy.Classify(&http.Response{StatusCode: 404}, []byte(strings.Repeat("x", n)+" /hook/c4nary"))
		if strings.Contains(c.name+err.Error(), "/hook") {
			t.Fatalf("%s: %v", c.name, err)
		}
	}
}
