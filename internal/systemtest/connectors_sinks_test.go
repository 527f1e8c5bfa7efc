package systemtest

import (
	"compress/gzip"
	"context"
	"database/sql"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/minio/minio-go/v7"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"weir/internal/connector"
	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/node/api"
)

// sinkStageLines is how many lines are added to a sink's input at a time.
const sinkStageLines = 100

// brakedPipeline has a second branch, which blocks while the file "brake" exists. The sink then stores records that the
// tap cannot count as acked, so a tap that is killed is certain to send them again.
const brakedPipeline = `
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

// A sinkCase starts the server for a sink. It returns the sink's YAML, and a function that reads all stored lines.
type sinkCase func(*connectorRig) (sink string, read func() []storedLine)

var (
	nodeKills = []connectorFault{tapKilled, sinkKilled, bothKilled}
	allFaults = append(slices.Clone(nodeKills), serverKilled, serverFrozen)
)

// duplicatingFaults maps a sink's Repeats trait to the faults that may duplicate lines. No other fault may.
var duplicatingFaults = map[connector.DuplicateRisk][]connectorFault{connector.DuplicatesAfterAnyFailure: allFaults, connector.DuplicatesAfterCrash: nodeKills}

// sinkCases has the sink test cases that are written in Go. Each name begins with the sink's kind.
var sinkCases = map[string]sinkCase{
	"file":             fileSink("{file: out.txt}"),
	"file by field":    fieldSink,
	"stdout":           fileSink("stdout"),
	"directory":        directorySink,
	"sqlite":           sqliteSink,
	"postgres":         postgresSink,
	"redis":            redisSink,
	"http":             httpSink,
	"exec":             fileSink("{exec: [perl, -ne, '" + appendScript + "']}"),
	"sh":               fileSink(fmt.Sprintf("{sh: %q}", "perl -ne '"+appendScript+"'")),
	"s3":               s3Sink,
	"kafka kfake":      kafkaSink("kfake"),
	"kafka librdkafka": kafkaSink("librdkafka"),
	"kafka real":       kafkaSink("real"),
}

// TestSinksUnderFaults kills each sink's node and the node upstream of it, and kills and freezes the sink's server.
// After each fault the store must have every line. A line may be duplicated only if the sink's traits allow that for
// the fault, and if the line was not yet acked or, when the tap's node dies, not yet covered by a checkpoint.
func TestSinksUnderFaults(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E, tier.Soak)
	parallelUnlessMeasuring(t)
	for name, open := range allSinkCases(t) {
		t.Run(name, func(t *testing.T) {
			r := newConnectorRig(t, "in=in brake drop", "out=out", "out2=out")
			sink, read := open(r)
			_, traits := r.traits("{tap: stdin}", sink)
			if traits.Stdout {
				t.Skip("its output ends with its node")
			}
			// Without a server to freeze, a second node would take the records that should stay in flight.
			if traits.Repeats != connector.DuplicatesNever || traits.Clash != "" || r.server == nil {
				r.nodes = r.nodes[:2]
			}
			s := &sinkRig{connectorRig: r, read: read}
			s.addStage()
			r.startPipeline(fmt.Sprintf(brakedPipeline, sink))
			before := s.settledCounts()
			r.checkCounts("without a fault", before, func(int) int { return 1 })
			for _, fault := range r.faultSchedule(bothKilled, tier.Size(allFaults[1:], allFaults)) {
				s.injectFault(fault)
				after := s.settledCounts()
				r.checkCounts(string(fault), after, func(n int) int {
					acked, had := n < len(before), 1
					if acked {
						had = before[n]
					}
					if slices.Contains(duplicatingFaults[traits.Repeats], fault) && (!acked || fault == tapKilled || fault == bothKilled) && n < s.lines-sinkStageLines {
						return after[n]
					}
					return had
				})
				t.Logf("%s: %d lines, %d duplicates so far", fault, s.lines, len(read())-s.lines)
				before = after
			}
			r.stopAndCheck()
			r.checkCounts("at the end", r.countOccurrences(read(), s.lines), func(n int) int { return before[n] })
		})
	}
}

// A sinkRig runs a pipeline that tails the file in.txt into the sink under test.
type sinkRig struct {
	*connectorRig
	read  func() []storedLine
	lines int // in in.txt
}

func (s *sinkRig) addStage() {
	s.appendLines("in.txt", inputLines(s.lines, s.lines+sinkStageLines))
	s.lines += sinkStageLines
}

// waitUntilAcked waits until the tap has read the entire file and all its records are acked.
func (s *sinkRig) waitUntilAcked() {
	s.t.Helper()
	s.awaitHealthy("all lines in the store", func(api.Status) bool { return distinctLines(s.read()) >= s.lines })
	s.awaitHealthy("their acks", func(st api.Status) bool { // An earlier status might predate the last records.
		return allNodesReported(st) && len(st.Nodes) == len(s.nodes) && recordsInFlight(st) == 0
	})
}

func distinctLines(all []storedLine) int {
	seen := make(map[string]bool)
	for _, a := range all {
		seen[a.line] = true
	}
	return len(seen)
}

// settledCounts returns how often the store has each line, once no more duplicates can arrive. To be sure of that, it
// sends one more stage without faults, which comes after everything that a restarted tap reads again.
func (s *sinkRig) settledCounts() []int {
	s.t.Helper()
	s.waitUntilAcked()
	s.addStage()
	s.waitUntilAcked()
	return s.countOccurrences(s.read(), s.lines)
}

// injectFault causes a fault while records are in flight. To keep them in flight, it first freezes the server, or the
// sink's node if there is no server. A frozen server executes its queued requests later, possibly after the client has
// died.
func (s *sinkRig) injectFault(fault connectorFault) {
	s.t.Helper()
	out := s.node("out")
	freeze, thaw := func() { s.must(out.cmd.Process.Signal(syscall.SIGSTOP)) }, func() { s.must(out.cmd.Process.Signal(syscall.SIGCONT)) }
	if s.server != nil {
		freeze, thaw = s.server.Freeze, s.server.Thaw
	}
	if fault == tapKilled || fault == bothKilled {
		touch(s.t, s.path("brake"))
		defer os.Remove(s.path("brake"))
		s.addStage()
		s.awaitHealthy("lines that are stored but not acked", func(api.Status) bool { return distinctLines(s.read()) >= s.lines })
	}
	freeze()
	s.addStage()
	s.awaitHealthy("records in flight", func(st api.Status) bool {
		waiting := slices.ContainsFunc(st.Edges, func(e api.Edge) bool { return e.To == "out" && e.InflightRecords > 0 })
		if !waiting && s.server == nil {
			s.addStage() // Keep adding lines until the status shows some in flight to the frozen node.
		}
		return waiting
	})
	switch fault {
	case tapKilled:
		s.kill(s.node("in"))
		thaw()
		s.node("in").start()
	case sinkKilled, bothKilled:
		victims := []*testNode{out}
		if fault == bothKilled { // The tap returns to its checkpoint, and the sink knows only what it has stored.
			victims = append(victims, s.node("in"))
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
		s.awaitRetryReason("out")
		s.server.Start()
	case serverFrozen:
		s.waitOutFreeze()
		thaw()
	}
}

// fileSink returns the case for a sink whose output ends up in out.txt.
func fileSink(sink string) sinkCase {
	return func(r *connectorRig) (string, func() []storedLine) {
		return sink, func() []storedLine { return r.readStoredLines("out.txt") }
	}
}

func directorySink(r *connectorRig) (string, func() []storedLine) {
	return "{directory: files, name: 'line-{id}'}", func() (all []storedLine) {
		paths, err := filepath.Glob(r.path("files/line-*"))
		r.must(err)
		for _, path := range paths {
			all = append(all, r.readStoredLines("files/"+filepath.Base(path))...)
		}
		return all
	}
}

// appendScript appends each complete line with a single write, so that a kill cannot leave a partial line.
const appendScript = `BEGIN { open F, ">>out.txt" } syswrite F, $_ if /\n/`

func httpSink(r *connectorRig) (string, func() []storedLine) {
	c := r.startHTTPCollector()
	return fmt.Sprintf("{http: {url: 'http://%s/', header: {Authorization: 'Bearer ${PASSWORD}'}}}", c.addr), c.arrivals
}

func sqliteSink(r *connectorRig) (string, func() []storedLine) {
	return "{sqlite: {file: out.db, table: lines}}", func() (all []storedLine) {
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
			var a storedLine
			r.must(rows.Scan(&a.line))
			all = append(all, a)
		}
		r.must(rows.Err())
		return all
	}
}

func postgresSink(r *connectorRig) (string, func() []storedLine) {
	keys, with := r.startPostgres()
	return "{postgres: {" + keys + r.withSuffix(", table: lines}}"), func() (all []storedLine) {
		with(func(c *pgx.Conn) error {
			var exists bool
			if err := c.QueryRow(r.t.Context(), r.withSuffix("SELECT to_regclass('lines') IS NOT NULL")).Scan(&exists); err != nil || !exists {
				return err
			}
			var a storedLine
			rows, _ := c.Query(r.t.Context(), r.withSuffix("SELECT body FROM lines")) // ForEachRow returns any error.
			_, err := pgx.ForEachRow(rows, []any{&a.line}, func() error { all = append(all, a); return nil })
			return err
		})
		return all
	}
}

func redisSink(r *connectorRig) (string, func() []storedLine) {
	keys, connect := r.startRedis()
	return "{redis: {" + keys + "}}", func() (all []storedLine) {
		c := connect()
		defer c.Close()
		entries, err := c.Do(r.t.Context(), c.B().Xrange().Key(r.withSuffix("lines")).Start("-").End("+").Build()).AsXRange()
		r.must(err)
		for _, e := range entries {
			all = append(all, storedLine{line: e.FieldValues["body"]})
		}
		return all
	}
}

func s3Sink(r *connectorRig) (string, func() []storedLine) {
	return s3SinkWith(r, "{s3: 's3://bucket/out/{date}/part-{n}.gz', rotate: {size: 1MiB, every: 1s}}")
}

// s3SinkWith is s3Sink for any sink that writes compressed lines below out/.
func s3SinkWith(r *connectorRig, sink string) (string, func() []storedLine) {
	connect := r.startS3()
	return r.withSuffix(sink), func() (all []storedLine) {
		c := connect()
		for info := range c.ListObjectsIter(r.t.Context(), r.withSuffix("bucket"), minio.ListObjectsOptions{Prefix: "out/", Recursive: true}) {
			if r.must(info.Err); filepath.Ext(info.Key) != ".gz" || strings.Contains(info.Key, "/.") {
				continue
			}
			object, err := c.GetObject(r.t.Context(), r.withSuffix("bucket"), info.Key, minio.GetObjectOptions{})
			r.must(err)
			unpacked, err := gzip.NewReader(object)
			r.must(err)
			text, err := io.ReadAll(unpacked)
			r.must(err)
			r.must(object.Close())
			all = append(all, parseStoredLines(text)...)
		}
		return all
	}
}

func kafkaSink(implementation string) sinkCase {
	return func(r *connectorRig) (string, func() []storedLine) {
		k := r.startKafka(implementation)
		return "{kafka: {" + k.keys + "}}", func() (all []storedLine) {
			ctx, cancel := context.WithTimeout(r.t.Context(), r.waitTimeout)
			defer cancel()
			c := k.connect(r, kgo.ConsumeTopics(k.name))
			defer c.Close()
			for records := k.countRecords(ctx, r, c); len(all) < records; {
				fetched := c.PollFetches(ctx)
				r.must(fetched.Err())
				fetched.EachRecord(func(record *kgo.Record) {
					i := slices.IndexFunc(record.Headers, func(h kgo.RecordHeader) bool { return h.Key == "weir-id" })
					if i < 0 {
						r.t.Fatalf("a record has no ID: %+v", record.Headers)
					}
					all = append(all, storedLine{string(record.Value), string(record.Headers[i].Value)})
				})
			}
			return all
		}
	}
}

// countRecords returns how many records the topic has.
func (k kafkaTopic) countRecords(ctx context.Context, r *connectorRig, c *kgo.Client) (n int) {
	req := kmsg.NewPtrListOffsetsRequest()
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: k.name}}
	for i := range int32(servertest.KafkaPartitions) {
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition, p.Timestamp = i, -1 // -1 requests the end offset.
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
