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

	"weir/internal/connector/badinput"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/servertest"
	"weir/internal/servertest/redistest"
	"weir/internal/tier"
	"weir/stream"
)

var outageDuration = flag.Duration("redis-away", 300*time.Millisecond, "how long a Redis is stopped while it is read")

// runCommand runs a command, whose arguments are separated by spaces. It retries while the server is loading its data.
func runCommand(t *testing.T, c rueidis.Client, command string) {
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

func openReader(t *testing.T, source Stream, cfg text.Config, pos stream.Position) stream.Reader {
	t.Helper()
	tp, err := NewTap(source, cfg)
	if err != nil {
		t.Fatal(err)
	}
	r, err := taptest.Open(t, tp, pos)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// Given the position after the first record, Again reads a stream from its start if it still begins with that entry,
// and returns a reset otherwise.
func TestAgainComparesFirstEntry(t *testing.T) {
	tier.In(t, tier.Gate)
	server := servertest.Redis(t)
	c := redistest.Client(t, server.URL())
	for i, tc := range []struct{ name, change, want string }{
		{"nothing", "", "one"},
		{"it grew", "XADD KEY 3-1 body three", "one"},
		{"the first is gone", "XDEL KEY 1-1", "reset"},
		{"another stream", "DEL KEY;XADD KEY 5-1 body new", "reset"},
	} {
		key := fmt.Sprint("again", i)
		runCommand(t, c, "XADD "+key+" 1-1 body one")
		runCommand(t, c, "XADD "+key+" 2-1 body two")
		tp, err := NewTap(Stream{URL: server.URL(), Stream: key, Field: "body"}, text.Config{})
		if err != nil {
			t.Fatal(err)
		}
		firstPos := taptest.PositionAfter(t, tp, 1)
		for command := range strings.SplitSeq(tc.change, ";") {
			if command != "" {
				runCommand(t, c, strings.ReplaceAll(command, "KEY", key))
			}
		}
		name, err := tp.Partitions(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		r, err := tp.(*redisTap).Again(t.Context(), name[0], firstPos)
		if err != nil {
			t.Fatal(err)
		}
		body, pos, err := taptest.NextWithin(t, r, 10*time.Second)
		if errors.Is(err, stream.ErrReset) {
			body, err = "reset", nil
		} else if !bytes.Equal(pos, firstPos) {
			t.Errorf("%s: the mark is %x, and was %x", tc.name, pos, firstPos)
		}
		if err != nil || body != tc.want {
			t.Errorf("%s: got %s, want %s (%v)", tc.name, body, tc.want, err)
		}
		_ = r.Close()
	}
}

// The server is killed and then frozen while a stream is read. Every entry must arrive once and in order, and a reader
// that opens at any position must return the entries after it.
func TestTapSurvivesOutages(t *testing.T) {
	tier.In(t, tier.Gate)
	server := servertest.Redis(t)
	c := redistest.Client(t, server.URL())
	r := openReader(t, Stream{URL: server.URL(), Stream: "s", Field: "body"}, text.Config{}, nil)
	var positions []stream.Position
	step := func(from, to int) {
		t.Helper()
		for i := from; i < to; i++ {
			runCommand(t, c, fmt.Sprintf("XADD s * body line-%d", i))
		}
		for i := from; i < to; i++ {
			body, pos, err := taptest.NextWithin(t, r, 30*time.Second)
			if want := fmt.Sprintf("line-%d", i); err != nil || body != want {
				t.Fatalf("got %q, %v; want %s", body, err, want)
			}
			positions = append(positions, pos)
		}
	}
	step(0, 100)
	server.Kill()
	if _, _, err := taptest.NextWithin(t, r, *outageDuration); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("while it is away: %v", err)
	}
	server.Start()
	step(100, 200)
	server.Freeze()
	if _, _, err := taptest.NextWithin(t, r, *outageDuration); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("while it is frozen: %v", err)
	}
	server.Thaw()
	step(200, 300)
	for _, i := range []int{0, 99, 150, 298} {
		again := openReader(t, Stream{URL: server.URL(), Stream: "s", Field: "body"}, text.Config{}, positions[i])
		for j := i + 1; j < 300; j++ {
			body, pos, err := taptest.NextWithin(t, again, 10*time.Second)
			if want := fmt.Sprintf("line-%d", j); err != nil || body != want || !bytes.Equal(pos, positions[j]) {
				t.Fatalf("from mark %d: got %q, mark %x, %v; want %s, %x", i, body, pos, err, want, positions[j])
			}
		}
	}
}

func TestEntryBodies(t *testing.T) {
	tier.In(t, tier.Gate)
	server := servertest.Redis(t)
	c := redistest.Client(t, server.URL())
	for i, tc := range []struct{ field, entry, want string }{
		{"", "a x", `{"a":"x"}`},
		{"", "b 2 a <1>", `{"a":"<1>","b":"2"}`},
		{"b", "b 2 a 1", "2"},
		{"", "a 1 a 2", `error: STREAM, entry 1-1: it has field "a" twice`},
		{"b", "a 1 a 2 b 3", "3"},
		{"", "a \xff b 2", `error: STREAM, entry 1-1: field "a" is not UTF-8, which JSON needs: set field to read one field as the record`},
		{"a", "a \xff b 2", "\xff"},
		{"c", "b 2 a 1", `error: STREAM, entry 1-1: it has no field "c"`},
		{"a", "a 123456789", "error: STREAM, entry 1-1: it has 9 bytes, more than 8: raise record-max"},
	} {
		name := fmt.Sprint("s", i)
		runCommand(t, c, "XADD "+name+" 1-1 "+tc.entry)
		maxBytes := 8
		if strings.HasPrefix(tc.want, "{") {
			maxBytes = 0
		}
		r := openReader(t, Stream{URL: server.URL(), Stream: name, Field: tc.field}, text.Config{RecordMax: maxBytes}, nil)
		var tally badinput.Counter
		out, pos, err := r.Next(tally.NewContext(t.Context(), slog.New(slog.DiscardHandler), nil))
		got := string(out.Body)
		if err != nil {
			_, reason := tally.Stats()
			got = "error: " + reason
			if decoded, _ := parseEntryPosition(pos); err != stream.ErrGap || decoded.entryOrdinal != 1 {
				t.Errorf("%s is no gap: %v, at %+v", tc.entry, err, decoded)
			}
		}
		if want := strings.ReplaceAll(tc.want, "STREAM", "redis://"+server.Addr+"/0/"+name); got != want {
			t.Errorf("%s: got %s, want %s", tc.entry, got, want)
		}
	}
}

// Entries that were trimmed before they were read are counted in a warning, and those trimmed afterwards are not. A
// stream that is recreated causes a reset, whether its IDs are lower or higher, both while reading and on opening.
func TestTapDetectsTrimmedAndDeletedStream(t *testing.T) {
	tier.In(t, tier.E2E)
	server := servertest.Redis(t)
	c := redistest.Client(t, server.URL())
	for i, tc := range []struct{ name, change, next, warns, reset string }{
		{"trimmed behind the place", "XTRIM KEY MAXLEN 7", "4-1", "", ""},
		{"trimmed before it was read", "XTRIM KEY MAXLEN 5", "6-1", "entries=2", ""},
		{"all trimmed", "XTRIM KEY MAXLEN 0;XADD KEY 11-1 id 11-1", "11-1", "entries=7", ""},
		{"deleted", "DEL KEY", "", "", "was deleted: it was read up to entry 3-1, and its last is none now"},
		{"deleted, with lower IDs", "DEL KEY;XADD KEY 1-1 id 1-1", "", "", "was deleted: it was read up to entry 3-1, and its last is 1-1 now"},
		{"deleted, with higher IDs", "DEL KEY;XADD KEY 20-1 id 20-1", "", "", "was deleted: 3 of its entries were read, but only 1 were ever added"},
	} {
		for _, live := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/live=%v", tc.name, live), func(t *testing.T) {
				key := fmt.Sprintf("s%d-%v", i, live)
				for j := 1; j <= 10; j++ {
					runCommand(t, c, fmt.Sprintf("XADD %s %d-1 id %d-1", key, j, j))
				}
				var log bytes.Buffer
				in, cfg := Stream{URL: server.URL(), Stream: key, Field: "id"}, text.Config{Log: slog.New(slog.NewTextHandler(&log, nil))}
				r := openReader(t, in, cfg, nil)
				r.(*entryReader).batchSize = 1 // disables read-ahead
				var pos stream.Position
				for range 3 {
					var err error
					if _, pos, err = taptest.NextWithin(t, r, 10*time.Second); err != nil {
						t.Fatal(err)
					}
					r.(*entryReader).batchSize = 1
				}
				for _, command := range strings.Split(tc.change, ";") {
					runCommand(t, c, strings.ReplaceAll(command, "KEY", key))
				}
				if live {
					r.(*entryReader).checkedAt = time.Time{} // makes the next check due
				} else {
					r = openReader(t, in, cfg, pos)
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
				if got := strings.Contains(log.String(), "were removed from"); got != (tc.warns != "") || !strings.Contains(log.String(), tc.warns) {
					t.Errorf("the log says %s", log.String())
				}
			})
		}
	}
}

func TestTapRejectedByServer(t *testing.T) {
	tier.In(t, tier.E2E)
	server := servertest.Redis(t, "--requirepass", "right")
	c := redistest.Client(t, "redis://:right@"+server.Addr)
	runCommand(t, c, "SET text x")
	for _, tc := range []struct{ url, want string }{
		{"redis://:wrong@" + server.Addr, "redis://" + server.Addr + "/0/text: WRONGPASS invalid username-password pair or user is disabled."},
		{"redis://" + server.Addr, "redis://" + server.Addr + "/0/text: NOAUTH"},
		{"redis://:right@" + server.Addr, "redis://" + server.Addr + "/0/text: WRONGTYPE Operation against a key holding the wrong kind of value"},
	} {
		_, _, err := taptest.NextWithin(t, openReader(t, Stream{URL: tc.url, Stream: "text"}, text.Config{}, nil), 10*time.Second)
		if err == nil || !strings.HasPrefix(err.Error(), tc.want) || stream.ExitCode(err) != 78 {
			t.Errorf("error %v of exit code %d, want %s", err, stream.ExitCode(err), tc.want)
		}
	}
	if _, err := NewTap(Stream{URL: "redis://:s3cret@:x:y"}, text.Config{}); err == nil || strings.Contains(err.Error(), "s3cret") {
		t.Errorf("error %v", err)
	}
}

func TestTapLag(t *testing.T) {
	tier.In(t, tier.Gate)
	server := servertest.Redis(t)
	c := redistest.Client(t, server.URL())
	tp, _ := NewTap(Stream{URL: server.URL(), Stream: "s"}, text.Config{})
	if lag := taptest.TotalLag(t, tp, nil); lag != (stream.Lag{Unit: stream.LagEntries}) {
		t.Errorf("without a stream the lag is %+v", lag)
	}
	for i := range 5 {
		runCommand(t, c, fmt.Sprintf("XADD s %d-1 body x", i+1))
	}
	_, all := taptest.ReadPositions(t, tp, 5)
	for _, step := range []struct {
		command string
		pos     stream.Position
		want    int64
	}{
		{"PING", nil, 5}, {"PING", all[1], 3}, {"PING", all[4], 0}, {"XADD s 6-1 body x", all[4], 1}, {"XDEL s 6-1", all[4], 0},
		{"XTRIM s MAXLEN 2", all[0], 2}, {"DEL s", all[4], 0}, {"XADD s 1-1 body x", all[4], 1},
	} {
		runCommand(t, c, step.command)
		if got := taptest.TotalLag(t, tp, step.pos).Behind; got != step.want {
			t.Errorf("after %s, %d entries are left, want %d", step.command, got, step.want)
		}
	}
	server.Kill()
	if lag, err := tp.(stream.LagTap).Lag(t.Context(), "", nil); err == nil {
		t.Errorf("without a server the lag is %+v", lag)
	}
}

func TestTapSetsOriginHeaders(t *testing.T) {
	tier.In(t, tier.E2E)
	server := servertest.Redis(t)
	runCommand(t, redistest.Client(t, server.URL()), "XADD s 1-7 body one")
	r := openReader(t, Stream{URL: server.URL(), Stream: "s"}, text.Config{Origin: &text.Origin{Host: "h"}}, nil)
	o, _, err := r.Next(t.Context())
	if want := map[string]string{"host": server.Addr, "path": "s", "line": "1-7"}; err != nil || !maps.Equal(o.Header, want) {
		t.Errorf("headers %v, %v, want %v", o.Header, err, want)
	}
}
