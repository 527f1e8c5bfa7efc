package node_test

import (
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"weir/internal/connector/redis"
	"weir/internal/connector/text"
	"weir/internal/servertest"
	"weir/internal/servertest/redistest"
	"weir/internal/tier"
	"weir/node/sink"
	"weir/stream"
)

// checkRedisRoundTrip writes a line with a Redis sink, and reads it back with a tap.
func checkRedisRoundTrip(t *testing.T, sinkURL, tapURL, name string) {
	t.Helper()
	s, err := sink.Redis(sink.RedisConfig{URL: sinkURL, Stream: name})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	for retry := true; retry; { // a Redis cluster is up within two seconds; the test timeout bounds the loop
		if _, err = s.Load(t.Context(), 0); err == nil {
			err = s.Write(t.Context(), []stream.Record{{Out: stream.Out{Body: []byte("hello")}}}, stream.Seen{})
		}
		if _, retry = stream.RetryAfter(err); retry {
			time.Sleep(20 * time.Millisecond) // retry delay
		}
	}
	if err != nil {
		t.Fatalf("%s: %v", sinkURL, err)
	}
	in, err := redis.NewTap(redis.Stream{URL: tapURL, Stream: name, Field: "body"}, text.Config{})
	if err != nil {
		t.Fatal(err)
	}
	partitions, _ := in.Partitions(t.Context())
	r, err := in.Open(t.Context(), partitions[0], nil)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if out, _, err := r.Next(t.Context()); err != nil || string(out.Body) != "hello" {
		t.Errorf("%s: %q, %v", tapURL, out.Body, err)
	}
}

func redisDo(t *testing.T, s *servertest.Server, command string) {
	t.Helper()
	c := redistest.Client(t, s.URL())
	if err := c.Do(t.Context(), c.B().Arbitrary(strings.Fields(command)...).Build()).Error(); err != nil {
		t.Fatal(command, ": ", err)
	}
}

// The Redis users have exactly the permissions that docs/reference/connectors/redis.md lists.
func TestRedisTapAndSinkRoundTrip(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	users := func(s *servertest.Server, more string) {
		redisDo(t, s, "ACL SETUSER out on >p@ss ~s* ~weir:seen:* +eval +evalsha +xadd +get +set +append "+more)
		redisDo(t, s, "ACL SETUSER in on >p@ss ~s* +xread +xinfo|stream "+more)
	}
	through := func(url, name string) {
		checkRedisRoundTrip(t, strings.Replace(url, "//", "//out:p%40ss@", 1), strings.Replace(url, "//", "//in:p%40ss@", 1), name)
	}
	socket := filepath.Join(t.TempDir(), "s")
	one, old := servertest.Redis(t, "--unixsocket", socket), servertest.Redis(t, "--rename-command", "HELLO", "")
	users(one, "")
	users(old, "+select")
	for i, url := range []string{one.URL() + "/", "unix://" + socket, "redis+unix://" + socket, old.URL(), old.URL() + "/3/"} {
		through(url, "s"+strconv.Itoa(i))
	}

	// The URL points to a node of a Redis cluster that does not hold the stream.
	_, bus, _ := net.SplitHostPort(servertest.FreeAddr())
	_, otherBus, _ := net.SplitHostPort(servertest.FreeAddr())
	owner := servertest.Redis(t, "--cluster-enabled", "yes", "--cluster-port", bus)
	other := servertest.Redis(t, "--cluster-enabled", "yes", "--cluster-port", otherBus)
	redisDo(t, owner, "CLUSTER ADDSLOTSRANGE 0 16383")
	redisDo(t, other, "CLUSTER MEET "+strings.Replace(owner.Addr, ":", " ", 1)+" "+bus)
	users(owner, "+cluster|slots +cluster|shards")
	users(other, "+cluster|slots +cluster|shards")
	through(other.URL(), "s")
}
