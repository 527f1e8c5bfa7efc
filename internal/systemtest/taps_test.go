package systemtest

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

	"weir/internal/cli/clitest"
	"weir/internal/servertest"
	"weir/internal/tier"
)

// redisDowntime is how long TestRedisTap keeps the server down.
var redisDowntime = flag.Duration("redis-away", tier.Size(2*time.Second, 20*time.Second), "how long the Redis that a tap reads is stopped")

// awaitLines waits until the sink's file has n distinct numbers, and fails if it has a duplicate.
func (tc *testCluster) awaitLines(n int) {
	tc.t.Helper()
	tc.waitFor(fmt.Sprint(n, " lines"), func() bool {
		_, err := os.Stat(tc.path("out.txt"))
		return err == nil && len(countLineNumbers(tc.t, tc.path("out.txt"))) >= n
	})
	checkNoDuplicates(tc.t, tc)
}

const followPipeline = `
pipeline: followed
graph: in -> out
roles:
  in:  {tap: {file: app.log, follow: true}}
  out: {sink: {file: out.txt}}
`

// TestFollowedLogIsRotated repeatedly rotates a log, by renaming and by copy-and-truncate, while it kills and restarts
// the node that tails the log. Each line must arrive exactly once.
func TestFollowedLogIsRotated(t *testing.T) {
	tier.In(t, tier.E2E)
	const lines = 50
	const script = "settle copy settle kill copy start rename settle rename copy settle kill rename write copy rename start settle copy copy kill write rename start"
	tc := newTestCluster(t, followPipeline, "v1", "in=in", "out=out")
	log, total := tc.path("app.log"), 0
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
		time.Sleep(10 * time.Millisecond) // two ticks of the clock that timestamps files
	}
	for _, n := range tc.nodes {
		n.start()
	}
	for i, step := range strings.Fields(script) {
		writeMore()
		switch rotated := fmt.Sprintf("%s.%d", log, i); step {
		case "settle":
			tc.awaitLines(total)
		case "rename":
			check(os.Rename(log, rotated))
		case "copy":
			text, err := os.ReadFile(log)
			check(err)
			check(os.WriteFile(rotated, text, 0o600))
			check(os.Truncate(log, 0))
		case "kill":
			tc.kill(tc.node("in"))
		case "start":
			tc.node("in").start()
		}
	}
	tc.awaitLines(total)
}

// TestFileIsReplacedWhileDown kills a tap's node and replaces its file with a shorter one. The restarted tap must read
// the entire new file as a new generation, and log why.
func TestFileIsReplacedWhileDown(t *testing.T) {
	tier.In(t, tier.E2E)
	tc := newTestCluster(t, copyPipeline, "v1", "in=in", "work=work", "out=out")
	writeNumbers(t, tc.path("in.txt"), 100_000)
	for _, n := range tc.nodes {
		n.start()
	}
	tc.awaitOutput()
	in := tc.node("in")
	tc.awaitCheckpoint(3000)
	tc.kill(in)
	if err := os.WriteFile(tc.path("in.txt"), []byte("1000001 is new\n1000002 is new\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	in.start()
	tc.awaitStatus("the end of the run", isFinished)
	counts := countLineNumbers(t, tc.path("out.txt"))
	if counts["1000001"] != 1 || counts["1000002"] != 1 || len(counts) >= 100_000 {
		t.Errorf("%d lines, of the new ones %d and %d", len(counts), counts["1000001"], counts["1000002"])
	}
	checkNoDuplicates(t, tc)
	pattern := regexp.MustCompile(`unacked records are read again.*in\.txt (was replaced after|has 30 bytes, but)`)
	if log := in.logTail(); !pattern.MatchString(log) {
		t.Errorf("it does not say %q:\n%s", pattern, log)
	}
}

const redisTapPipeline = `
pipeline: entries
graph: in -> out
roles:
  in:  {tap: {redis: {url: %s, stream: numbers, field: body}}, nodes: 2}
  out: {sink: {file: out.txt}}
`

// TestRedisTap kills the Redis server and the nodes that read from it, while a stream is being written. Each entry must
// arrive exactly once.
func TestRedisTap(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	server := servertest.Redis(t)
	tc := newTestCluster(t, fmt.Sprintf(redisTapPipeline, server.URL()), "v1", "a=in", "b=in", "out=out")
	for _, n := range tc.nodes {
		n.start()
	}
	total := 0
	add := func(n int) {
		t.Helper()
		var c net.Conn
		for deadline := time.Now().Add(clitest.WaitTimeout); ; {
			var err error
			if c, err = net.Dial("tcp", server.Addr); err == nil && pingRedis(c) {
				break
			}
			if time.Now().After(deadline) {
				t.Fatal("redis does not answer: ", err)
			}
			time.Sleep(20 * time.Millisecond) // retry delay
		}
		defer c.Close()
		for range n {
			body := fmt.Sprintf("%d is an entry", total)
			if _, err := fmt.Fprintf(c, "*5\r\n$4\r\nXADD\r\n$7\r\nnumbers\r\n$1\r\n*\r\n$4\r\nbody\r\n$%d\r\n%s\r\n", len(body), body); err != nil {
				t.Fatal(err)
			}
			if buf := make([]byte, 64); readReplyType(c, buf) != '$' {
				t.Fatalf("redis answers %q", buf)
			}
			total++
		}
	}
	add(500)
	tc.awaitLines(total)
	add(500)
	server.Kill()
	time.Sleep(*redisDowntime) // downtime
	server.Start()
	add(500)
	tc.awaitLines(total)
	for _, name := range []string{"a", "b"} {
		add(200)
		tc.kill(tc.node(name))
		add(200)
		tc.node(name).start()
		tc.awaitLines(total)
	}
}

// readReplyType reads one Redis reply into buf and returns its first byte, which indicates its type.
func readReplyType(c net.Conn, buf []byte) byte {
	_ = c.SetReadDeadline(time.Now().Add(10 * time.Second))
	n, _ := c.Read(buf)
	if n == 0 {
		return 0
	}
	return buf[0]
}

// pingRedis reports whether the server is up and has loaded its data.
func pingRedis(c net.Conn) bool {
	_, _ = c.Write([]byte("PING\r\n"))
	return readReplyType(c, make([]byte, 64)) == '+'
}

const httpTapPipeline = `
pipeline: posted
graph: in -> work -> out
roles:
  in:   {tap: {http: {listen: '%s', path: /in}}}
  work: {exec: [cat], mode: line, nodes: 2}
  out:  {sink: {file: out.txt}}
`

// TestHTTPTap posts numbers, retrying each until it gets a 200, while all nodes that hold records are killed together.
// Every number that got a 200 must be in the output.
func TestHTTPTap(t *testing.T) {
	tier.In(t, tier.E2E)
	addr := servertest.FreeAddr()
	tc := newTestCluster(t, fmt.Sprintf(httpTapPipeline, addr), "v1", "in=in", "work=work", "out=out")
	for _, n := range tc.nodes {
		n.start()
	}
	const clients, each = 8, 250
	deadline := time.Now().Add(clitest.WaitTimeout)
	var wg sync.WaitGroup
	for c := range clients {
		wg.Go(func() { // exits after its last response, or at the deadline
			for i := range each {
				for status := 0; status != http.StatusOK; time.Sleep(5 * time.Millisecond) { // retry delay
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
	tc.awaitOutput()
	held := []*testNode{tc.node("in"), tc.node("work"), tc.node("out")}
	tc.kill(held[2])        // Kill the sink first, so that records accumulate.
	time.Sleep(time.Second) // Let the links fill their windows.
	tc.kill(held...)
	for _, n := range held {
		n.start()
	}
	wg.Wait()
	if n := len(countLineNumbers(t, tc.path("out.txt"))); n != clients*each {
		t.Errorf("%d of %d that were answered 200 are in the file", n, clients*each)
	}
}
