package systemtest

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/minio/minio-go/v7"
	"github.com/redis/rueidis"
	"github.com/twmb/franz-go/pkg/kgo"

	"weir/internal/tier"
	"weir/node/api"
)

// tapStageLines is how many lines a tap gets for each fault. They exceed what the gate buffers, so the fault hits a
// line-by-line tap in the middle of its input.
var tapStageLines = tier.Size(600, maxRedeliveries+1000)

// gatedPipeline has a program, the gate, that passes only as many distinct lines as the symlink "quota" specifies. It
// then creates the symlink "held-QUOTA" and blocks, which keeps the following records in flight for as long as the test
// needs. The gate keeps its count in a file, since weir may restart it in another process.
const gatedPipeline = `
pipeline: p
graph: in -> gate -> out
roles:
  in: %s
  gate:
    mode: line
    procs: 1
    deadline: 1h
    exec:
      - perl
      - -pe
      - |
        BEGIN { $| = 1; open PASSED, ">>passed" }
        next if $seen{$_}++;
        while ((stat PASSED)[7] >= ($quota = readlink "quota")) { symlink ".", "held-$quota"; select undef, undef, undef, 0.02 }
        syswrite PASSED, "."
  out: {sink: {file: out.txt}}
`

// A tapCase starts the server for a tap. It returns the role's YAML, and a function that adds the input lines in the
// range [first, end).
type tapCase func(*connectorRig) (role string, add func(first, end int))

// tapCases has the tap test cases that are written in Go. Each name begins with the tap's kind.
var tapCases = map[string]tapCase{
	"file":             singleFileTap("{tap: {file: in.txt}}"),
	"glob":             multiFileTap("{tap: {glob: 'src/*'}, records: line}"),
	"glob of blocks":   multiFileTap("{tap: {glob: 'src/*'}, records: block}"),
	"directory":        multiFileTap("{tap: {directory: src}}"),
	"stdin":            singleFileTap("{tap: stdin}"),
	"exec":             singleFileTap("{tap: {exec: [cat, in.txt]}}"),
	"sh":               singleFileTap("{tap: {sh: 'cat in.txt'}}"),
	"file followed":    singleFileTap("{tap: {file: in.txt, follow: true}}"),
	"glob followed":    growingFilesTap,
	"redis":            redisTap,
	"s3":               s3Tap("{tap: {s3: 's3://bucket/src/*'}}"),
	"s3 watched":       s3Tap("{tap: {s3: 's3://bucket/src/*', watch: true}, records: block}"),
	"kafka kfake":      kafkaTap("kfake"),
	"kafka librdkafka": kafkaTap("librdkafka"),
	"kafka real":       kafkaTap("real"),
	"postgres":         postgresTap("table: lines, cursor: [n], poll: 100ms"),
	"postgres query":   postgresTap("query: 'SELECT * FROM lines ORDER BY n'"),
}

// TestTapsUnderFaults kills the node of each tap that can resume, and kills and freezes its server. The file sink at
// the end must have each line exactly once, which shows that the tap has lost none and has given each line the same ID
// on every read. Only a tap without the trait StableIDs may duplicate lines.
func TestTapsUnderFaults(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E, tier.Soak)
	parallelUnlessMeasuring(t)
	for name, open := range allTapCases(t) {
		t.Run(name, func(t *testing.T) {
			r := newConnectorRig(t, "rest=gate out", "in=in")
			role, add := open(r)
			traits, _ := r.traits(role, "discard")
			if !traits.Resumes {
				t.Skip("it cannot go back")
			}
			faults := r.faultSchedule(tapKilled, []connectorFault{tapKilled, serverKilled, serverFrozen, tapKilled})
			lines, added := (len(faults)+1)*tapStageLines, 0
			addUpTo := func(end int) {
				for ; added < end; added += tapStageLines {
					add(added, added+tapStageLines)
				}
			}
			if addUpTo(tapStageLines); !traits.Endless {
				addUpTo(lines)
			}
			r.openGate(0)
			r.startPipeline(fmt.Sprintf(gatedPipeline, role))
			maxCounts := slices.Repeat([]int{1}, lines)
			defer func() { // Deferred, so that it lists the missing lines after a timeout too.
				r.checkCounts("at the end", r.countOccurrences(r.readStoredLines("out.txt"), lines), func(n int) int { return maxCounts[n] })
			}()
			for i, fault := range faults {
				addUpTo((i + 1) * tapStageLines)
				r.waitUntilGateBlocks(i*tapStageLines + 100)
				if fault == tapKilled && !traits.StableIDs {
					r.allowOneMoreDuplicate(maxCounts[:added])
				}
				r.injectTapFault(fault, (i+1)*tapStageLines, traits.Endless)
			}
			addUpTo(lines)
			r.openGate(2 * lines) // Let any spurious line reach the check too.
			st := r.awaitHealthy("all lines", func(st api.Status) bool {
				return st.Pipelines[0].LinesOut >= uint64(lines) && recordsInFlight(st) == 0 && (traits.Endless || isFinished(st)) &&
					distinctLines(r.readStoredLines("out.txt")) >= lines
			})
			t.Logf("%d lines, %d faults; the sink dropped %d duplicates", lines, len(faults), st.Pipelines[0].Duplicates)
			r.stopAndCheck()
		})
	}
}

// injectTapFault causes a fault. While the server is down, the gate passes lines up to quota, so that the tap runs out
// of buffered input and needs the server.
func (r *connectorRig) injectTapFault(fault connectorFault, quota int, unbounded bool) {
	r.t.Log(fault)
	switch fault {
	case tapKilled:
		r.kill(r.node("in"))
		r.node("in").start()
	case serverKilled:
		r.server.Kill()
		if unbounded { // A bounded tap may already have read all its input.
			r.openGate(2 * quota) // A restarted gate counts redelivered lines twice, so quota might be too low.
			r.awaitRetryReason("in")
			r.openGate(quota)
		} else {
			r.openGate(quota)
			r.waitOutFreeze()
		}
		r.server.Start()
	case serverFrozen:
		r.server.Freeze()
		r.openGate(quota)
		r.waitOutFreeze()
		r.server.Thaw()
	}
}

// allowOneMoreDuplicate checks that no line has exceeded its limit in maxCounts so far, and then raises each limit by
// one, because the tap is about to read those lines again.
func (r *connectorRig) allowOneMoreDuplicate(maxCounts []int) {
	r.t.Helper()
	all := r.readStoredLines("out.txt")
	for n, count := range r.countOccurrences(all[:max(0, len(all)-1)], len(maxCounts)) { // The last line may be incomplete.
		if count > maxCounts[n] {
			r.t.Fatalf("line %d has arrived %d times, want at most %d", n, count, maxCounts[n])
		}
		maxCounts[n]++
	}
}

// openGate lets the gate pass lines until it has passed quota of them in total.
func (r *connectorRig) openGate(quota int) {
	r.must(os.Symlink(strconv.Itoa(quota), r.path("quota.new")))
	r.must(os.Rename(r.path("quota.new"), r.path("quota")))
}

// waitUntilGateBlocks waits until the gate has passed quota lines and blocks on a record from the tap's current
// process.
func (r *connectorRig) waitUntilGateBlocks(quota int) {
	r.t.Helper()
	r.openGate(quota)
	r.awaitHealthy(fmt.Sprint("the gate to hold line ", quota), func(st api.Status) bool {
		_, err := os.Lstat(r.path(fmt.Sprint("held-", quota)))
		return err == nil && allNodesReported(st) && allAlive(st) && recordsInFlight(st) > 0
	})
}

func singleFileTap(role string) tapCase {
	return func(r *connectorRig) (string, func(int, int)) {
		return role, func(first, end int) {
			r.appendLines("in.txt", r.input(first, end))
			r.logStep("lines %d %d >>in.txt", first, end)
		}
	}
}

// growingFilesTap divides each stage's lines among two existing files and a new one.
func growingFilesTap(r *connectorRig) (string, func(int, int)) {
	return "{tap: {glob: 'in-*.log', follow: true}}", func(first, end int) {
		for i, name := range []string{"in-a.log", "in-b.log", fmt.Sprintf("in-%d.log", first)} {
			from, to := first+(end-first)*i/3, first+(end-first)*(i+1)/3
			r.appendLines(name, r.input(from, to))
			r.logStep("lines %d %d >>%s", from, to, name)
		}
	}
}

// encodeStage returns the name and contents of a file with the lines [first, end). Every second stage is compressed.
func (r *connectorRig) encodeStage(first, end int) (name string, data []byte) {
	name, data = fmt.Sprintf("src/%08d a+b.txt", first), joinTextLines(r.input(first, end))
	if first/(end-first)%2 == 0 {
		return name, data
	}
	var packed bytes.Buffer
	w, _ := gzip.NewWriterLevel(&packed, gzip.BestSpeed) // The level is valid, and writes to a buffer cannot fail.
	w.Write(data)
	w.Close()
	return name + ".gz", packed.Bytes()
}

func multiFileTap(role string) tapCase {
	return func(r *connectorRig) (string, func(int, int)) {
		r.must(os.Mkdir(r.path("src"), 0o700))
		return role, func(first, end int) {
			name, data := r.encodeStage(first, end)
			r.writeFile(name, string(data))
			r.logStep("mkdir -p src; lines %d %d | %s >'%s'", first, end, map[string]string{".txt": "cat", ".gz": "gzip"}[filepath.Ext(name)], name)
		}
	}
}

func s3Tap(role string) tapCase {
	return func(r *connectorRig) (string, func(int, int)) {
		connect := r.startS3()
		return r.withSuffix(role), func(first, end int) {
			name, data := r.encodeStage(first, end)
			_, err := connect().PutObject(r.t.Context(), r.withSuffix("bucket"), name, bytes.NewReader(data), int64(len(data)), minio.PutObjectOptions{})
			r.must(err)
		}
	}
}

func redisTap(r *connectorRig) (string, func(int, int)) {
	keys, connect := r.startRedis()
	return "{tap: {redis: {" + keys + ", field: body}}}", func(first, end int) {
		c := connect()
		var adds rueidis.Commands
		for _, line := range r.input(first, end) {
			adds = append(adds, c.B().Xadd().Key(r.withSuffix("lines")).Id("*").FieldValue().FieldValue("body", line).Build())
		}
		for _, res := range c.DoMulti(r.t.Context(), adds...) {
			r.must(res.Error())
		}
	}
}

func kafkaTap(implementation string) tapCase { return kafkaTapWith(implementation, "group: TOPIC") }

func kafkaTapWith(implementation, keys string) tapCase {
	return func(r *connectorRig) (string, func(int, int)) {
		k := r.startKafka(implementation)
		return fmt.Sprintf("{tap: {kafka: {%s, %s, from: earliest}}}", k.keys, strings.ReplaceAll(keys, "TOPIC", k.name)), func(first, end int) {
			var records []*kgo.Record
			for i, line := range r.input(first, end) {
				records = append(records, &kgo.Record{Topic: k.name, Key: fmt.Append(nil, i), Value: []byte(line)})
			}
			c := k.connect(r)
			defer c.Close()
			r.must(c.ProduceSync(r.t.Context(), records...).FirstErr())
		}
	}
}

func postgresTap(source string) tapCase {
	return func(r *connectorRig) (string, func(int, int)) {
		keys, with := r.startPostgres()
		with(func(c *pgx.Conn) error {
			_, err := c.Exec(r.t.Context(), r.withSuffix("CREATE TABLE lines (n bigint PRIMARY KEY, pad text NOT NULL)"))
			return err
		})
		return "{tap: {postgres: {" + keys + ", " + r.withSuffix(source) + "}}}", func(first, end int) {
			with(func(c *pgx.Conn) error {
				rows := pgx.CopyFromSlice(end-first, func(i int) ([]any, error) { return []any{first + i, padding(first + i)}, nil })
				_, err := c.CopyFrom(r.t.Context(), pgx.Identifier{r.withSuffix("lines")}, []string{"n", "pad"}, rows)
				return err
			})
		}
	}
}
