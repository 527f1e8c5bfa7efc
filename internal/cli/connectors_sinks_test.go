package cli

import (
	"compress/gzip"
	"context"
	"database/sql"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/minio/minio-go/v7"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"weir/internal/connector"
	"weir/internal/tier"
	"weir/node/api"
	"weir/node/servertest"
)

// sinkStage is how many lines are added to a sink's input at a time.
const sinkStage = 100

// braked has a second branch, which stands still while the file "brake" exists. The sink then stores records that the tap cannot
// count as acked, so a tap that is killed is sure to send them again.
const braked = `
pipeline: p
graph: |
  in -> out
  in -> brake -> drop
roles:
  in:    {tap: {file: in.txt, follow: true}}
  out:   {sink: %s}
  brake: {exec: [perl, -pe, 'BEGIN { $| = 1 } select undef, undef, undef, 0.02 while -e "brake"'], mode: line, procs: 1, deadline: 1h}
  drop:  {sink: discard}
`

// A sinkCase starts the server of a sink. It returns the sink, and how to read all that it has stored.
type sinkCase func(*rig) (sink string, read func() []arrival)

var (
	nodeKills = []upset{tapKilled, sinkKilled, bothKilled}
	anyUpset  = append(slices.Clone(nodeKills), serverKilled, serverFrozen)
)

// repeating has the faults that may repeat lines, by the trait of the sink. Any other repeats none.
var repeating = map[connector.DuplicateRisk][]upset{connector.DuplicatesAfterAnyFailure: anyUpset, connector.DuplicatesAfterCrash: nodeKills}

// The name of a case begins with its kind.
var sinkCases = map[string]sinkCase{
	"file":             fileSink("{file: out.txt}"),
	"file by field":    fieldSink,
	"stdout":           fileSink("stdout"),
	"directory":        directorySink,
	"sqlite":           sqliteSink,
	"postgres":         postgresSink,
	"redis":            redisSink,
	"http":             httpSink,
	"exec":             fileSink("{exec: [perl, -ne, '" + appender + "']}"),
	"sh":               fileSink(fmt.Sprintf("{sh: %q}", "perl -ne '"+appender+"'")),
	"s3":               s3Sink,
	"kafka kfake":      kafkaSink("kfake"),
	"kafka librdkafka": kafkaSink("librdkafka"),
	"kafka real":       kafkaSink("real"),
}

// TestSinksUnderFaults kills the nodes before and of each sink, and kills and freezes its server. After each fault the store must
// have every line. A line may be there again only if the sink's traits allow it for that fault, and it was not yet acked or, when the
// tap's node dies, not yet in a checkpoint.
func TestSinksUnderFaults(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E, tier.Soak)
	sideBySide(t)
	for name, open := range allSinkCases(t) {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, "in=in brake drop", "out=out", "out2=out")
			sink, read := open(r)
			_, traits := r.traits("{tap: stdin}", sink)
			if traits.Stdout {
				t.Skip("its output ends with its node")
			}
			// Without a server, a second node would take the records that are to stay in flight.
			if traits.Repeats != connector.DuplicatesNever || traits.Clash != "" || r.server == nil {
				r.nodes = r.nodes[:2]
			}
			s := &sinkRig{rig: r, read: read}
			s.add()
			r.run(fmt.Sprintf(braked, sink))
			before := s.settle()
			r.checkCounts("without a fault", before, func(int) int { return 1 })
			for _, m := range r.upsets(bothKilled, tier.Size(anyUpset[1:], anyUpset)) {
				s.hit(m)
				after := s.settle()
				r.checkCounts(string(m), after, func(n int) int {
					acked, had := n < len(before), 1
					if acked {
						had = before[n]
					}
					if slices.Contains(repeating[traits.Repeats], m) && (!acked || m == tapKilled || m == bothKilled) && n < s.lines-sinkStage {
						return after[n]
					}
					return had
				})
				t.Logf("%s: %d lines, %d duplicates so far", m, s.lines, len(read())-s.lines)
				before = after
			}
			r.stop()
			r.checkCounts("at the end", r.tally(read(), s.lines), func(n int) int { return before[n] })
		})
	}
}

// A sinkRig follows the file in.txt into a sink.
type sinkRig struct {
	*rig
	read  func() []arrival
	lines int // in the file
}

func (s *sinkRig) add() {
	s.appendLines("in.txt", inputLines(s.lines, s.lines+sinkStage))
	s.lines += sinkStage
}

// drain waits until the tap has read the whole file, and all its records are acked.
func (s *sinkRig) drain() {
	s.t.Helper()
	s.await("all lines in the store", func(api.Status) bool { return distinctLines(s.read()) >= s.lines })
	s.await("their acks", func(st api.Status) bool { // An earlier status may be from before the tap read them.
		return allAnswered(st) && len(st.Nodes) == len(s.nodes) && recordsInFlight(st) == 0
	})
}

func distinctLines(all []arrival) int {
	seen := make(map[string]bool)
	for _, a := range all {
		seen[a.line] = true
	}
	return len(seen)
}

// settle returns how often the store has each line, once no more can come. The stage that it adds follows all that a restarted
// tap reads again, and no fault hits it.
func (s *sinkRig) settle() []int {
	s.t.Helper()
	s.drain()
	s.add()
	s.drain()
	return s.tally(s.read(), s.lines)
}

// hit makes a fault while records are in flight. To keep them so, it first freezes the server, or else the sink's node. A frozen
// server has requests that it carries out later, when nobody may be left to hear the answer.
func (s *sinkRig) hit(m upset) {
	s.t.Helper()
	out := s.place("out")
	freeze, thaw := func() { s.must(out.cmd.Process.Signal(syscall.SIGSTOP)) }, func() { s.must(out.cmd.Process.Signal(syscall.SIGCONT)) }
	if s.server != nil {
		freeze, thaw = s.server.Freeze, s.server.Thaw
	}
	if m == tapKilled || m == bothKilled {
		touch(s.t, s.path("brake"))
		defer os.Remove(s.path("brake"))
		s.add()
		s.await("lines that are stored but not acked", func(api.Status) bool { return distinctLines(s.read()) >= s.lines })
	}
	freeze()
	s.add()
	s.await("records in flight", func(st api.Status) bool {
		waiting := slices.ContainsFunc(st.Edges, func(e api.Edge) bool { return e.To == "out" && e.InflightRecords > 0 })
		if !waiting && s.server == nil {
			s.add() // Lines keep coming until the status shows some on their way to the frozen node.
		}
		return waiting
	})
	switch m {
	case tapKilled:
		s.kill(s.place("in"))
		thaw()
		s.place("in").start()
	case sinkKilled, bothKilled:
		victims := []*started{out}
		if m == bothKilled { // The tap goes back to its checkpoint, and the sink knows only what it has stored.
			victims = append(victims, s.place("in"))
		}
		s.kill(victims...)
		for _, n := range victims {
			n.start()
		}
		if s.server != nil {
			thaw()
		}
	case serverKilled:
		s.server.Kill()
		s.awaitReason("out")
		s.server.Start()
	case serverFrozen:
		s.stayFrozen()
		thaw()
	}
}

// fileSink is for a sink whose lines end in out.txt.
func fileSink(sink string) sinkCase {
	return func(r *rig) (string, func() []arrival) {
		return sink, func() []arrival { return r.fileArrivals("out.txt") }
	}
}

func directorySink(r *rig) (string, func() []arrival) {
	return "{directory: files, name: 'line-{id}'}", func() (all []arrival) {
		paths, err := filepath.Glob(r.path("files/line-*"))
		r.must(err)
		for _, path := range paths {
			all = append(all, r.fileArrivals("files/"+filepath.Base(path))...)
		}
		return all
	}
}

// appender appends each whole line by one write, so that a kill tears none.
const appender = `BEGIN { open F, ">>out.txt" } syswrite F, $_ if /\n/`

func httpSink(r *rig) (string, func() []arrival) {
	c := r.collector()
	return fmt.Sprintf("{http: {url: 'http://%s/', header: {Authorization: 'Bearer ${PASSWORD}'}}}", c.addr), c.arrivals
}

func sqliteSink(r *rig) (string, func() []arrival) {
	return "{sqlite: {file: out.db, table: lines}}", func() (all []arrival) {
		if _, err := os.Stat(r.path("out.db")); err != nil {
			return nil
		}
		db, err := sql.Open("sqlite", "file:"+r.path("out.db")+"?_pragma=busy_timeout(60000)")
		r.must(err)
		defer db.Close()
		var tables int
		if r.must(db.QueryRow("SELECT count(*) FROM sqlite_master WHERE name = 'lines'").Scan(&tables)); tables == 0 {
			return nil
		}
		rows, err := db.Query("SELECT body FROM lines")
		r.must(err)
		for rows.Next() {
			var a arrival
			r.must(rows.Scan(&a.line))
			all = append(all, a)
		}
		r.must(rows.Err())
		return all
	}
}

func postgresSink(r *rig) (string, func() []arrival) {
	keys, with := r.postgres()
	return "{postgres: {" + keys + r.own(", table: lines}}"), func() (all []arrival) {
		with(func(c *pgx.Conn) error {
			var there bool
			if err := c.QueryRow(r.t.Context(), r.own("SELECT to_regclass('lines') IS NOT NULL")).Scan(&there); err != nil || !there {
				return err
			}
			var a arrival
			rows, _ := c.Query(r.t.Context(), r.own("SELECT body FROM lines")) // ForEachRow has the error.
			_, err := pgx.ForEachRow(rows, []any{&a.line}, func() error { all = append(all, a); return nil })
			return err
		})
		return all
	}
}

func redisSink(r *rig) (string, func() []arrival) {
	keys, connect := r.redis()
	return "{redis: {" + keys + "}}", func() (all []arrival) {
		c := connect()
		defer c.Close()
		entries, err := c.Do(r.t.Context(), c.B().Xrange().Key(r.own("lines")).Start("-").End("+").Build()).AsXRange()
		r.must(err)
		for _, e := range entries {
			all = append(all, arrival{line: e.FieldValues["body"]})
		}
		return all
	}
}

func s3Sink(r *rig) (string, func() []arrival) {
	connect := r.s3()
	return r.own("{s3: 's3://bucket/out/{date}/part-{n}.gz', rotate: {size: 1MiB, every: 1s}}"), func() (all []arrival) {
		c := connect()
		for info := range c.ListObjectsIter(r.t.Context(), r.own("bucket"), minio.ListObjectsOptions{Prefix: "out/", Recursive: true}) {
			if r.must(info.Err); filepath.Ext(info.Key) != ".gz" {
				continue
			}
			object, err := c.GetObject(r.t.Context(), r.own("bucket"), info.Key, minio.GetObjectOptions{})
			r.must(err)
			unpacked, err := gzip.NewReader(object)
			r.must(err)
			text, err := io.ReadAll(unpacked)
			r.must(err)
			r.must(object.Close())
			all = append(all, arrivalsOf(text)...)
		}
		return all
	}
}

func kafkaSink(implementation string) sinkCase {
	return func(r *rig) (string, func() []arrival) {
		k := r.kafka(implementation)
		return "{kafka: {" + k.keys + "}}", func() (all []arrival) {
			ctx, cancel := context.WithTimeout(r.t.Context(), r.patience)
			defer cancel()
			c := k.connect(r, kgo.ConsumeTopics(k.name))
			defer c.Close()
			for records := k.records(ctx, r, c); len(all) < records; {
				fetched := c.PollFetches(ctx)
				r.must(fetched.Err())
				fetched.EachRecord(func(record *kgo.Record) {
					i := slices.IndexFunc(record.Headers, func(h kgo.RecordHeader) bool { return h.Key == "weir-id" })
					if i < 0 {
						r.t.Fatalf("a record has no ID: %+v", record.Headers)
					}
					all = append(all, arrival{string(record.Value), string(record.Headers[i].Value)})
				})
			}
			return all
		}
	}
}

// records returns how many records the topic has.
func (k kafkaTopic) records(ctx context.Context, r *rig, c *kgo.Client) (n int) {
	req := kmsg.NewPtrListOffsetsRequest()
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: k.name}}
	for i := range int32(servertest.KafkaPartitions) {
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition, p.Timestamp = i, -1 // the end
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	res, err := req.RequestWith(ctx, c)
	r.must(err)
	for _, topic := range res.Topics {
		for _, p := range topic.Partitions {
			r.must(kerr.ErrorForCode(p.ErrorCode))
			n += int(p.Offset)
		}
	}
	return n
}
