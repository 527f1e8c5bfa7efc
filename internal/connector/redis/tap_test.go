package redis

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"weir/internal/badinput"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/node/servertest"
	"weir/stream"
)

var redisAway = flag.Duration("redis-away", 300*time.Millisecond, "how long a Redis is stopped while it is read")

// do runs a command, once the server has loaded what it had; its words have no spaces.
func do(t *testing.T, c rueidis.Client, command string) {
	t.Helper()
	var err error
	for range 1000 {
		err = c.Do(t.Context(), c.B().Arbitrary(strings.Fields(command)...).Build()).Error()
		if err == nil || rueidis.IsRedisNil(err) {
			return
		}
		if !strings.HasPrefix(err.Error(), "LOADING") {
			break
		}
		time.Sleep(10 * time.Millisecond)
	}
	t.Fatal(command, ": ", err)
}

func openRedis(t *testing.T, in Stream, cfg text.Config, at stream.Position) stream.Reader {
	t.Helper()
	tp, err := NewTap(in, cfg)
	if err != nil {
		t.Fatal(err)
	}
	r, err := taptest.Open(t, tp, at)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// From the mark behind its first record a stream is read from its start, if it still begins with that.
func TestRedisAgain(t *testing.T) {
	tier.In(t, tier.Gate)
	server := servertest.Redis(t)
	c := servertest.RedisClient(t, server.URL())
	for i, tc := range []struct{ name, change, want string }{
		{"nothing", "", "one"},
		{"it grew", "XADD KEY 3-1 body three", "one"},
		{"the first is gone", "XDEL KEY 1-1", "reset"},
		{"another stream", "DEL KEY;XADD KEY 5-1 body new", "reset"},
	} {
		key := fmt.Sprint("again", i)
		do(t, c, "XADD "+key+" 1-1 body one")
		do(t, c, "XADD "+key+" 2-1 body two")
		tp, err := NewTap(Stream{URL: server.URL(), Stream: key}, text.Config{})
		if err != nil {
			t.Fatal(err)
		}
		at := taptest.PositionAfter(t, tp, 1)
		for command := range strings.SplitSeq(tc.change, ";") {
			if command != "" {
				do(t, c, strings.ReplaceAll(command, "KEY", key))
			}
		}
		name, err := tp.Partitions(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		r, err := tp.(*redisTap).Again(t.Context(), name[0], at)
		if err != nil {
			t.Fatal(err)
		}
		body, m, err := taptest.NextWithin(t, r, 10*time.Second)
		if errors.Is(err, stream.ErrReset) {
			body, err = "reset", nil
		} else if !bytes.Equal(m, at) {
			t.Errorf("%s: the mark is %x, and was %x", tc.name, m, at)
		}
		if err != nil || body != tc.want {
			t.Errorf("%s: got %s, want %s (%v)", tc.name, body, tc.want, err)
		}
		_ = r.Close()
	}
}

// The server is killed, and frozen, while a stream is read: every entry comes once, in order, and from
// any mark those that follow it.
func TestRedisAway(t *testing.T) {
	tier.In(t, tier.Gate)
	server := servertest.Redis(t)
	c := servertest.RedisClient(t, server.URL())
	r := openRedis(t, Stream{URL: server.URL(), Stream: "s"}, text.Config{}, nil)
	var marks []stream.Position
	step := func(from, to int) {
		t.Helper()
		for i := from; i < to; i++ {
			do(t, c, fmt.Sprintf("XADD s * body line-%d", i))
		}
		for i := from; i < to; i++ {
			body, m, err := taptest.NextWithin(t, r, 30*time.Second)
			if want := fmt.Sprintf("line-%d", i); err != nil || body != want {
				t.Fatalf("got %q, %v; want %s", body, err, want)
			}
			marks = append(marks, m)
		}
	}
	step(0, 100)
	server.Kill()
	if _, _, err := taptest.NextWithin(t, r, *redisAway); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("while it is away: %v", err)
	}
	server.Start()
	step(100, 200)
	server.Freeze()
	if _, _, err := taptest.NextWithin(t, r, *redisAway); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("while it is frozen: %v", err)
	}
	server.Thaw()
	step(200, 300)
	for _, i := range []int{0, 99, 150, 298} {
		again := openRedis(t, Stream{URL: server.URL(), Stream: "s"}, text.Config{}, marks[i])
		for j := i + 1; j < 300; j++ {
			body, m, err := taptest.NextWithin(t, again, 10*time.Second)
			if want := fmt.Sprintf("line-%d", j); err != nil || body != want || !bytes.Equal(m, marks[j]) {
				t.Fatalf("from mark %d: got %q, mark %x, %v; want %s, %x", i, body, m, err, want, marks[j])
			}
		}
	}
}

func TestRedisBodies(t *testing.T) {
	tier.In(t, tier.Gate)
	server := servertest.Redis(t)
	c := servertest.RedisClient(t, server.URL())
	for i, tc := range []struct{ field, entry, want string }{
		{"", "a x", "x"},
		{"", "b 2 a <1>", `{"a":"<1>","b":"2"}`},
		{"b", "b 2 a 1", "2"},
		{"", "a 1 a 2", `error: STREAM, entry 1-1: it has field "a" twice`},
		{"b", "a 1 a 2 b 3", "3"},
		{"", "a \xff b 2", `error: STREAM, entry 1-1: field "a" is no UTF-8, which JSON needs: choose the field that is the record with field`},
		{"a", "a \xff b 2", "\xff"},
		{"c", "b 2 a 1", `error: STREAM, entry 1-1: it has no field "c"`},
		{"", "a 123456789", "error: STREAM, entry 1-1: it has 9 bytes, more than 8: raise record-max"},
	} {
		name := fmt.Sprint("s", i)
		do(t, c, "XADD "+name+" 1-1 "+tc.entry)
		most := 8
		if strings.HasPrefix(tc.want, "{") {
			most = 0
		}
		r := openRedis(t, Stream{URL: server.URL(), Stream: name, Field: tc.field}, text.Config{RecordMax: most}, nil)
		var tally badinput.Counter
		out, at, err := r.Next(tally.NewContext(t.Context(), slog.New(slog.DiscardHandler)))
		got := string(out.Body)
		if err != nil {
			_, why := tally.Stats()
			got = "error: " + why
			if mark, _ := parseEntryMark(at); err != stream.ErrGap || mark.read != 1 {
				t.Errorf("%s is no gap: %v, at %+v", tc.entry, err, mark)
			}
		}
		if want := strings.ReplaceAll(tc.want, "STREAM", "redis://"+server.Addr+"/0/"+name); got != want {
			t.Errorf("%s: got %s, want %s", tc.entry, got, want)
		}
	}
}

// What was taken out before it was read is said, with a count; what is gone that was read is not. A
// stream that begins anew is a reset, whether its IDs are lower or not, while it is read or at the start.
func TestRedisTrimmedAndDeleted(t *testing.T) {
	tier.In(t, tier.E2E)
	server := servertest.Redis(t)
	c := servertest.RedisClient(t, server.URL())
	for i, tc := range []struct{ name, change, next, warns, reset string }{
		{"trimmed behind the place", "XTRIM KEY MAXLEN 7", "4-1", "", ""},
		{"trimmed before it was read", "XTRIM KEY MAXLEN 5", "6-1", "entries=2", ""},
		{"all trimmed", "XTRIM KEY MAXLEN 0;XADD KEY 11-1 id 11-1", "11-1", "entries=7", ""},
		{"deleted", "DEL KEY", "", "", "was deleted: it was read up to entry 3-1, and its last is none now"},
		{"deleted, with lower IDs", "DEL KEY;XADD KEY 1-1 id 1-1", "", "", "was deleted: it was read up to entry 3-1, and its last is 1-1 now"},
		{"deleted, with higher IDs", "DEL KEY;XADD KEY 20-1 id 20-1", "", "", "was deleted: 3 of its entries were read, and it had 1 ever"},
	} {
		for _, live := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/live=%v", tc.name, live), func(t *testing.T) {
				key := fmt.Sprintf("s%d-%v", i, live)
				for j := 1; j <= 10; j++ {
					do(t, c, fmt.Sprintf("XADD %s %d-1 id %d-1", key, j, j))
				}
				var log bytes.Buffer
				in, cfg := Stream{URL: server.URL(), Stream: key}, text.Config{Log: slog.New(slog.NewTextHandler(&log, nil))}
				r := openRedis(t, in, cfg, nil)
				r.(*entries).count = 1 // reads nothing ahead
				var at stream.Position
				for range 3 {
					var err error
					if _, at, err = taptest.NextWithin(t, r, 10*time.Second); err != nil {
						t.Fatal(err)
					}
					r.(*entries).count = 1
				}
				for _, command := range strings.Split(tc.change, ";") {
					do(t, c, strings.ReplaceAll(command, "KEY", key))
				}
				if live {
					r.(*entries).checked = time.Time{} // a second has passed
				} else {
					r = openRedis(t, in, cfg, at)
				}
				body, _, err := taptest.NextWithin(t, r, 10*time.Second)
				switch {
				case tc.reset != "":
					if !errors.Is(err, stream.ErrReset) || err.Error() != "redis://"+server.Addr+"/0/"+key+" "+tc.reset {
						t.Errorf("error %v, want a reset: %s", err, tc.reset)
					}
				case err != nil || body != tc.next:
					t.Errorf("got %q, %v; want %s", body, err, tc.next)
				}
				if got := strings.Contains(log.String(), "were taken out"); got != (tc.warns != "") || !strings.Contains(log.String(), tc.warns) {
					t.Errorf("the log says %s", log.String())
				}
			})
		}
	}
}

func TestRedisRefuses(t *testing.T) {
	tier.In(t, tier.E2E)
	server := servertest.Redis(t, "--requirepass", "right")
	c := servertest.RedisClient(t, "redis://:right@"+server.Addr)
	do(t, c, "SET text x")
	for _, tc := range []struct{ url, want string }{
		{"redis://:wrong@" + server.Addr, "redis://" + server.Addr + "/0/text: WRONGPASS invalid username-password pair or user is disabled."},
		{"redis://" + server.Addr, "redis://" + server.Addr + "/0/text: NOAUTH"},
		{"redis://:right@" + server.Addr, "redis://" + server.Addr + "/0/text: WRONGTYPE Operation against a key holding the wrong kind of value"},
	} {
		_, _, err := taptest.NextWithin(t, openRedis(t, Stream{URL: tc.url, Stream: "text"}, text.Config{}, nil), 10*time.Second)
		if err == nil || !strings.HasPrefix(err.Error(), tc.want) || stream.ExitCode(err) != 78 {
			t.Errorf("error %v of exit code %d, want %s", err, stream.ExitCode(err), tc.want)
		}
	}
	if _, err := NewTap(Stream{URL: "redis://:s3cret@:x:y"}, text.Config{}); err == nil || strings.Contains(err.Error(), "s3cret") {
		t.Errorf("error %v", err)
	}
}

func TestLagOfRedis(t *testing.T) {
	tier.In(t, tier.Gate)
	server := servertest.Redis(t)
	c := servertest.RedisClient(t, server.URL())
	tp, _ := NewTap(Stream{URL: server.URL(), Stream: "s"}, text.Config{})
	if lag := taptest.TotalLag(t, tp, nil); lag != (stream.Lag{Unit: stream.LagEntries}) {
		t.Errorf("without a stream the lag is %+v", lag)
	}
	for i := range 5 {
		do(t, c, fmt.Sprintf("XADD s %d-1 body x", i+1))
	}
	_, all := taptest.ReadPositions(t, tp, 5)
	for _, step := range []struct {
		command string
		at      stream.Position
		want    int64
	}{
		{"PING", nil, 5}, {"PING", all[1], 3}, {"PING", all[4], 0}, {"XADD s 6-1 body x", all[4], 1}, {"XDEL s 6-1", all[4], 0},
		{"XTRIM s MAXLEN 2", all[0], 2}, {"DEL s", all[4], 0}, {"XADD s 1-1 body x", all[4], 1},
	} {
		do(t, c, step.command)
		if got := taptest.TotalLag(t, tp, step.at).Behind; got != step.want {
			t.Errorf("after %s, %d entries are left, want %d", step.command, got, step.want)
		}
	}
	server.Kill()
	if lag, err := tp.(stream.LagTap).Lag(t.Context(), "", nil); err == nil {
		t.Errorf("without a server the lag is %+v", lag)
	}
}

func TestOriginOfEntries(t *testing.T) {
	tier.In(t, tier.E2E)
	server := servertest.Redis(t)
	do(t, servertest.RedisClient(t, server.URL()), "XADD s 1-7 body one")
	r := openRedis(t, Stream{URL: server.URL(), Stream: "s"}, text.Config{Origin: &text.Origin{Host: "h"}}, nil)
	o, _, err := r.Next(t.Context())
	if want := map[string]string{"host": server.Addr, "path": "s", "line": "1-7"}; err != nil || !maps.Equal(o.Header, want) {
		t.Errorf("headers %v, %v, want %v", o.Header, err, want)
	}
}
