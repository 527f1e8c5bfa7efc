package cli

import (
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/servertest"
)

// redisAway is how long TestRedisTap stops the server.
var redisAway = flag.Duration("redis-away", tier.Size(2*time.Second, 20*time.Second), "how long the Redis that a tap reads is stopped")

// complete waits until n numbers are in the file of the sink, and fails if one is there twice.
func (h *hand) complete(n int) {
	h.t.Helper()
	h.waitFor(fmt.Sprint(n, " lines"), func() bool {
		_, err := os.Stat(h.path("out.txt"))
		return err == nil && len(numbersIn(h.t, h.path("out.txt"))) >= n
	})
	checkOnce(h.t, h)
}

const followed = `
pipeline: followed
graph: in -> out
roles:
  in:  {tap: {file: app.log, follow: true}}
  out: {sink: {file: out.txt}}
`

// TestFollowedLogIsRotated writes a log that is renamed, or copied and truncated, again and again, while
// the node that follows it is killed and started again: each line arrives once.
func TestFollowedLogIsRotated(t *testing.T) {
	tier.In(t, tier.E2E)
	const lines = 50
	const script = "settle copy settle kill copy start rename settle rename copy settle kill rename write copy rename start settle copy copy kill write rename start"
	h := newHand(t, followed, "v1", "in=in", "out=out")
	log, total := h.path("app.log"), 0
	check := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	writeMore := func() {
		f, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		check(err)
		for range lines {
			_, err := fmt.Fprintf(f, "%d of a log\n", total)
			check(err)
			total++
		}
		check(f.Close())
		time.Sleep(10 * time.Millisecond) // two ticks of the clock that files are dated by
	}
	for _, n := range h.nodes {
		n.start()
	}
	for i, step := range strings.Fields(script) {
		writeMore()
		switch rotated := fmt.Sprintf("%s.%d", log, i); step {
		case "settle":
			h.complete(total)
		case "rename":
			check(os.Rename(log, rotated))
		case "copy":
			text, err := os.ReadFile(log)
			check(err)
			check(os.WriteFile(rotated, text, 0o600))
			check(os.Truncate(log, 0))
		case "kill":
			h.kill(h.place("in"))
		case "start":
			h.place("in").start()
		}
	}
	h.complete(total)
}

// TestFileIsReplacedWhileDown has a node read a file, killed, find a shorter one in its place: all of that
// is read, as a new generation, and a log line says why.
func TestFileIsReplacedWhileDown(t *testing.T) {
	tier.In(t, tier.E2E)
	h := newHand(t, copied, "v1", "in=in", "work=work", "out=out")
	writeNumbers(t, h.path("in.txt"), 100_000)
	for _, n := range h.nodes {
		n.start()
	}
	h.flowing()
	in := h.place("in")
	h.awaitCheckpoint(3000)
	h.kill(in)
	if err := os.WriteFile(h.path("in.txt"), []byte("1000001 is new\n1000002 is new\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	in.start()
	h.until("the end of the run", runEnded)
	counts := numbersIn(t, h.path("out.txt"))
	if counts["1000001"] != 1 || counts["1000002"] != 1 || len(counts) >= 100_000 {
		t.Errorf("%d lines, of the new ones %d and %d", len(counts), counts["1000001"], counts["1000002"])
	}
	checkOnce(t, h)
	said := regexp.MustCompile(`what was not acked is read anew.*in\.txt (is another file than|has 30 bytes, and)`)
	if log := in.log(); !said.MatchString(log) {
		t.Errorf("it does not say %q:\n%s", said, log)
	}
}

const entriesOf = `
pipeline: entries
graph: in -> out
roles:
  in:  {tap: {redis: {url: %s, stream: numbers}}, nodes: 2}
  out: {sink: {file: out.txt}}
`

// TestRedisTap kills the server, and a node that reads from it, while a stream is written: each entry
// arrives once.
func TestRedisTap(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	server := servertest.Redis(t)
	h := newHand(t, fmt.Sprintf(entriesOf, server.URL()), "v1", "a=in", "b=in", "out=out")
	for _, n := range h.nodes {
		n.start()
	}
	total := 0
	add := func(n int) {
		t.Helper()
		var c net.Conn
		for deadline := time.Now().Add(patience); ; {
			var err error
			if c, err = net.Dial("tcp", server.Addr); err == nil && pong(c) {
				break
			}
			if time.Now().After(deadline) {
				t.Fatal("redis does not answer: ", err)
			}
			time.Sleep(20 * time.Millisecond) // between two tries
		}
		defer c.Close()
		for range n {
			body := fmt.Sprintf("%d is an entry", total)
			if _, err := fmt.Fprintf(c, "*5\r\n$4\r\nXADD\r\n$7\r\nnumbers\r\n$1\r\n*\r\n$4\r\nbody\r\n$%d\r\n%s\r\n", len(body), body); err != nil {
				t.Fatal(err)
			}
			if answer := make([]byte, 64); answered(c, answer) != '$' {
				t.Fatalf("redis answers %q", answer)
			}
			total++
		}
	}
	add(500)
	h.complete(total)
	add(500)
	server.Kill()
	time.Sleep(*redisAway) // it is away
	server.Start()
	add(500)
	h.complete(total)
	for _, name := range []string{"a", "b"} {
		add(200)
		h.kill(h.place(name))
		add(200)
		h.place(name).start()
		h.complete(total)
	}
}

// answered reads one answer and returns its first byte.
func answered(c net.Conn, answer []byte) byte {
	_ = c.SetReadDeadline(time.Now().Add(10 * time.Second))
	n, _ := c.Read(answer)
	if n == 0 {
		return 0
	}
	return answer[0]
}

// pong reports whether the server is there and has loaded what it had.
func pong(c net.Conn) bool {
	_, _ = c.Write([]byte("PING\r\n"))
	return answered(c, make([]byte, 64)) == '+'
}

const posted = `
pipeline: posted
graph: in -> work -> out
roles:
  in:   {tap: {http: {listen: '%s', path: /in}}}
  work: {exec: [cat], mode: line, nodes: 2}
  out:  {sink: {file: out.txt}}
`

// TestHTTPTap posts numbers, each until it is answered 200, while all nodes that hold records are killed at
// once: what was answered 200 is in the file.
func TestHTTPTap(t *testing.T) {
	tier.In(t, tier.E2E)
	addr := servertest.FreeAddr()
	h := newHand(t, fmt.Sprintf(posted, addr), "v1", "in=in", "work=work", "out=out")
	for _, n := range h.nodes {
		n.start()
	}
	const clients, each = 8, 250
	deadline := time.Now().Add(patience)
	var wg sync.WaitGroup
	for c := range clients {
		wg.Go(func() { // ended by its last answer, or the deadline
			for i := range each {
				for status := 0; status != http.StatusOK; time.Sleep(5 * time.Millisecond) { // before it asks again
					if time.Now().After(deadline) {
						t.Errorf("client %d: no 200 for request %d", c, i)
						return
					}
					resp, err := http.Post("http://"+addr+"/in", "text/plain", strings.NewReader(fmt.Sprintf("%d posted\n", c*each+i)))
					if err == nil {
						status = resp.StatusCode
						resp.Body.Close()
					}
				}
			}
		})
	}
	h.flowing()
	held := []*started{h.place("in"), h.place("work"), h.place("out")}
	h.kill(held[2])         // so that there are some
	time.Sleep(time.Second) // in which they fill their windows
	h.kill(held...)
	for _, n := range held {
		n.start()
	}
	wg.Wait()
	if n := len(numbersIn(t, h.path("out.txt"))); n != clients*each {
		t.Errorf("%d of %d that were answered 200 are in the file", n, clients*each)
	}
}
