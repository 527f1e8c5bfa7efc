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

func refusal() error {
	return StatusPolicy{}.Classify(&http.Response{StatusCode: 404, Status: "404"}, nil)
}

// Records come in turn, at their last attempt, for an hour. Each letter of a case is one: the endpoint takes + and refuses -.
func TestWhoIsToBlame(t *testing.T) {
	tier.Slow(t)
	many := strings.Repeat("-", 100)
	for records, want := range map[string]int{
		"+-+": 1, "-+": 1, "++-": 1, "+---": 3, "-": 1, many + "+": 100,
		"--": 0, many: 0, "++" + many: 0,
	} {
		synctest.Test(t, func(t *testing.T) {
			var j BlameTracker
			done, dead := make(map[int]bool), 0
			for range 720 {
				for i, c := range records {
					if done[i] {
						continue
					}
					var err error
					if c == '-' {
						err = fmt.Errorf("processor p: %w", refusal())
					}
					err = j.Finish(j.Start(stream.ID{Seq: uint64(i)}, ""), true, err)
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

// A request that began before the endpoint broke says nothing of it now. And records that come one by one do not all die.
func TestBrokenEndpoint(t *testing.T) {
	for pause, want := range map[time.Duration]int{0: 0, time.Minute: fewMax} {
		synctest.Test(t, func(t *testing.T) {
			var j BlameTracker
			_ = j.Finish(j.Start(stream.ID{}, "first"), true, nil)
			slow, dead := j.Start(stream.ID{}, "slow"), make(map[int]bool)
			ask := func(i int) {
				dead[i] = dead[i] || stream.IsPoison(j.Finish(j.Start(stream.ID{Seq: uint64(i)}, ""), true, refusal()))
			}
			for i := range 100 {
				ask(i)
				time.Sleep(pause)
				ask(i)
			}
			_ = j.Finish(slow, true, nil)
			time.Sleep(time.Hour)
			n := 0
			for i := range 100 {
				if ask(i); dead[i] {
					n++
				}
			}
			if n != want {
				t.Errorf("a record each %v: %d dead letters, want %d", pause, n, want)
			}
		})
	}
}

// The search in a block waits once, not for each half. A block of which nothing is taken is no dead letter.
func TestRefusedBlock(t *testing.T) {
	for bad, poison := range map[string]bool{"line 77\n": true, "line": false} {
		synctest.Test(t, func(t *testing.T) {
			taken := 0
			c, _ := New(Config{URL: "http://127.0.0.1", Post: func(_ context.Context, q *Request) ([]byte, error) {
				if strings.Contains(string(q.body)+"\n", bad) {
					return nil, refusal()
				}
				taken += int(stream.Lines(q.body))
				return nil, nil
			}})
			var r stream.Record
			for i := range 1000 {
				r.Body = fmt.Appendf(r.Body, "\nline %d", i)
			}
			r.Body = r.Body[1:]
			keep := func([]byte) error { return nil }
			first := c.Deliver(t.Context(), &r, keep)
			time.Sleep(2 * refusedAlone)
			second := c.Deliver(t.Context(), &r, keep)
			if !stream.IsDeferred(first) || stream.IsPoison(second) != poison || poison && taken != 999 {
				t.Errorf("%q: %v, then %v; %d lines taken", bad, first, second, taken)
			}
		})
	}
}

// By HTTP/2 a request whose handler crashes is made once, and the next attempt has a connection of its own.
func TestHTTP2(t *testing.T) {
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
	c.kept.TLSClientConfig, c.fresh.TLSClientConfig = trusted.Clone(), trusted.Clone()
	ask := func(body string, attempt int) (got string) {
		_ = c.Deliver(t.Context(), &stream.Record{Attempt: attempt, Out: stream.Out{Body: []byte(body)}}, func(answer []byte) error {
			got = string(answer)
			return nil
		})
		return got
	}
	first, _, second, again := ask("a", 1), ask("bad", 1), ask("b", 1), ask("c", 2)
	if !strings.HasPrefix(first, "HTTP/2") || second != first || again == first || again == "" || bad.Load() != 1 {
		t.Errorf("answers %q, %q and %q; %d requests for the bad one", first, second, again, bad.Load())
	}
}

func TestNoSecretOfAnAnswer(t *testing.T) {
	c, _ := New(Config{URL: "http://127.0.0.1/hook/c4nary"})
	for n := range 300 {
		err := c.table.Classify(&http.Response{StatusCode: 404}, []byte(strings.Repeat("x", n)+" /hook/c4nary"))
		if strings.Contains(c.name+err.Error(), "/hook") {
			t.Fatalf("%s: %v", c.name, err)
		}
	}
}
