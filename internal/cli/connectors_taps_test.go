package cli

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

// tapStage is how many lines a tap gets for each fault. They exceed what the gate accepts ahead, so the fault finds a tap of lines in the
// middle of its input.
var tapStage = tier.Size(600, replayMax+1000)

// gated has a program in the middle that passes only as many different lines as the link "quota" says. Then it makes the
// link "held-QUOTA" and waits, so that the records behind stay in flight for as long as the test needs. It counts in a file,
// since weir may run it in another process.
const gated = `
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

// A tapCase starts the server of a tap. It returns the role, and how to add the lines from first to before end.
type tapCase func(*rig) (role string, add func(first, end int))

// The name of a case begins with its kind.
var tapCases = map[string]tapCase{
	"file":             textFile("{tap: {file: in.txt}}"),
	"glob":             textFiles("{tap: {glob: 'src/*'}, records: line}"),
	"glob of blocks":   textFiles("{tap: {glob: 'src/*'}, records: block}"),
	"directory":        textFiles("{tap: {directory: src}}"),
	"stdin":            textFile("{tap: stdin}"),
	"exec":             textFile("{tap: {exec: [cat, in.txt]}}"),
	"sh":               textFile("{tap: {sh: 'cat in.txt'}}"),
	"file followed":    textFile("{tap: {file: in.txt, follow: true}}"),
	"glob followed":    growingFiles,
	"redis":            redisTap,
	"s3":               s3Tap("{tap: {s3: 's3://bucket/src/*'}}"),
	"s3 watched":       s3Tap("{tap: {s3: 's3://bucket/src/*', watch: true}, records: block}"),
	"kafka kfake":      kafkaTap("kfake"),
	"kafka librdkafka": kafkaTap("librdkafka"),
	"kafka real":       kafkaTap("real"),
	"postgres":         postgresTap("table: lines, cursor: [n], poll: 100ms"),
	"postgres query":   postgresTap("query: 'SELECT * FROM lines ORDER BY n'"),
}

// TestTapsUnderFaults kills the node of each tap that can go back, and kills and freezes its server. The file sink at the end must
// have each line once, so the tap has lost none, and has given each the same ID every time. Only a tap without StableIDs may repeat lines.
func TestTapsUnderFaults(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E, tier.Soak)
	sideBySide(t)
	for name, open := range allTapCases(t) {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, "rest=gate out", "in=in")
			role, add := open(r)
			traits, _ := r.traits(role, "discard")
			if !traits.Resumes {
				t.Skip("it cannot go back")
			}
			upsets := r.upsets(tapKilled, []upset{tapKilled, serverKilled, serverFrozen, tapKilled})
			lines, added := (len(upsets)+1)*tapStage, 0
			addUpTo := func(end int) {
				for ; added < end; added += tapStage {
					add(added, added+tapStage)
				}
			}
			if addUpTo(tapStage); !traits.Endless {
				addUpTo(lines)
			}
			r.openGate(0)
			r.run(fmt.Sprintf(gated, role))
			most := slices.Repeat([]int{1}, lines)
			defer func() { // It also names the missing lines if a wait was in vain.
				r.checkCounts("at the end", r.tally(r.fileArrivals("out.txt"), lines), func(n int) int { return most[n] })
			}()
			for i, m := range upsets {
				addUpTo((i + 1) * tapStage)
				r.holdGate(i*tapStage + 100)
				if m == tapKilled && !traits.StableIDs {
					r.allowOneMore(most[:added])
				}
				r.hitTap(m, (i+1)*tapStage, traits.Endless)
			}
			addUpTo(lines)
			r.openGate(2 * lines) // A line that is not of the input must reach the check too.
			st := r.await("all lines", func(st api.Status) bool {
				return st.Pipelines[0].LinesOut >= uint64(lines) && recordsInFlight(st) == 0 && (traits.Endless || runEnded(st)) &&
					distinctLines(r.fileArrivals("out.txt")) >= lines
			})
			t.Logf("%d lines, %d faults; the sink dropped %d duplicates", lines, len(upsets), st.Pipelines[0].Duplicates)
			r.stop()
		})
	}
}

// hitTap makes a fault. While the server is away the gate passes lines up to quota, so that the tap needs the server.
func (r *rig) hitTap(m upset, quota int, endless bool) {
	r.t.Log(m)
	switch m {
	case tapKilled:
		r.kill(r.place("in"))
		r.place("in").start()
	case serverKilled:
		r.server.Kill()
		if endless { // Another may have read all its input ahead.
			r.openGate(2 * quota) // A gate in a new process counts lines twice that come again, so quota may not let all pass.
			r.awaitReason("in")
			r.openGate(quota)
		} else {
			r.openGate(quota)
			r.stayFrozen()
		}
		r.server.Start()
	case serverFrozen:
		r.server.Freeze()
		r.openGate(quota)
		r.stayFrozen()
		r.server.Thaw()
	}
}

// allowOneMore raises the limits of the lines that a tap may read again. Until now they must have been kept.
func (r *rig) allowOneMore(most []int) {
	r.t.Helper()
	all := r.fileArrivals("out.txt")
	for n, count := range r.tally(all[:max(0, len(all)-1)], len(most)) { // The last line may be half written.
		if count > most[n] {
			r.t.Fatalf("line %d has arrived %d times, want at most %d", n, count, most[n])
		}
		most[n]++
	}
}

func (r *rig) openGate(quota int) {
	r.must(os.Symlink(strconv.Itoa(quota), r.path("quota.new")))
	r.must(os.Rename(r.path("quota.new"), r.path("quota")))
}

// holdGate returns when the gate has passed so many lines, and holds a record of the tap's present process.
func (r *rig) holdGate(quota int) {
	r.t.Helper()
	r.openGate(quota)
	r.await(fmt.Sprint("the gate to hold line ", quota), func(st api.Status) bool {
		_, err := os.Lstat(r.path(fmt.Sprint("held-", quota)))
		return err == nil && allAnswered(st) && allAlive(st) && recordsInFlight(st) > 0
	})
}

func textFile(role string) tapCase {
	return func(r *rig) (string, func(int, int)) {
		return role, func(first, end int) {
			r.appendLines("in.txt", inputLines(first, end))
			r.note("lines %d %d >>in.txt", first, end)
		}
	}
}

// growingFiles divides the lines among two files that stay and one that is new.
func growingFiles(r *rig) (string, func(int, int)) {
	return "{tap: {glob: 'in-*.log', follow: true}}", func(first, end int) {
		for i, name := range []string{"in-a.log", "in-b.log", fmt.Sprintf("in-%d.log", first)} {
			from, to := first+(end-first)*i/3, first+(end-first)*(i+1)/3
			r.appendLines(name, inputLines(from, to))
			r.note("lines %d %d >>%s", from, to, name)
		}
	}
}

// stageFile returns the lines as a file. Every second stage is compressed.
func stageFile(first, end int) (name string, data []byte) {
	name, data = fmt.Sprintf("src/%08d a+b.txt", first), textOf(inputLines(first, end))
	if first/(end-first)%2 == 0 {
		return name, data
	}
	var packed bytes.Buffer
	w, _ := gzip.NewWriterLevel(&packed, gzip.BestSpeed) // The level is valid, and a buffer does not fail.
	w.Write(data)
	w.Close()
	return name + ".gz", packed.Bytes()
}

func textFiles(role string) tapCase {
	return func(r *rig) (string, func(int, int)) {
		r.must(os.Mkdir(r.path("src"), 0o700))
		return role, func(first, end int) {
			name, data := stageFile(first, end)
			r.writeFile(name, string(data))
			r.note("mkdir -p src; lines %d %d | %s >'%s'", first, end, map[string]string{".txt": "cat", ".gz": "gzip"}[filepath.Ext(name)], name)
		}
	}
}

func s3Tap(role string) tapCase {
	return func(r *rig) (string, func(int, int)) {
		connect := r.s3()
		return r.own(role), func(first, end int) {
			name, data := stageFile(first, end)
			_, err := connect().PutObject(r.t.Context(), r.own("bucket"), name, bytes.NewReader(data), int64(len(data)), minio.PutObjectOptions{})
			r.must(err)
		}
	}
}

func redisTap(r *rig) (string, func(int, int)) {
	keys, connect := r.redis()
	return "{tap: {redis: {" + keys + "}}}", func(first, end int) {
		c := connect()
		var adds rueidis.Commands
		for _, line := range inputLines(first, end) {
			adds = append(adds, c.B().Xadd().Key(r.own("lines")).Id("*").FieldValue().FieldValue("body", line).Build())
		}
		for _, res := range c.DoMulti(r.t.Context(), adds...) {
			r.must(res.Error())
		}
	}
}

func kafkaTap(implementation string) tapCase { return kafkaTapWith(implementation, "group: TOPIC") }

func kafkaTapWith(implementation, keys string) tapCase {
	return func(r *rig) (string, func(int, int)) {
		k := r.kafka(implementation)
		return fmt.Sprintf("{tap: {kafka: {%s, %s, from: earliest}}}", k.keys, strings.ReplaceAll(keys, "TOPIC", k.name)), func(first, end int) {
			var records []*kgo.Record
			for i, line := range inputLines(first, end) {
				records = append(records, &kgo.Record{Topic: k.name, Key: fmt.Append(nil, i), Value: []byte(line)})
			}
			c := k.connect(r)
			defer c.Close()
			r.must(c.ProduceSync(r.t.Context(), records...).FirstErr())
		}
	}
}

func postgresTap(source string) tapCase {
	return func(r *rig) (string, func(int, int)) {
		keys, with := r.postgres()
		with(func(c *pgx.Conn) error {
			_, err := c.Exec(r.t.Context(), r.own("CREATE TABLE lines (n bigint PRIMARY KEY, pad text NOT NULL)"))
			return err
		})
		return "{tap: {postgres: {" + keys + ", " + r.own(source) + "}}}", func(first, end int) {
			with(func(c *pgx.Conn) error {
				rows := pgx.CopyFromSlice(end-first, func(i int) ([]any, error) { return []any{first + i, padding(first + i)}, nil })
				_, err := c.CopyFrom(r.t.Context(), pgx.Identifier{r.own("lines")}, []string{"n", "pad"}, rows)
				return err
			})
		}
	}
}
