package cli

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/pipefile"
	"weir/internal/tier"
	"weir/node/servertest"
)

var (
	situationSeed    = flag.Uint64("situation-seed", tier.Size(24, uint64(time.Now().Unix())), "the first seed of TestSituations")
	situationDraws   = flag.Uint64("situation-draws", 0, "how many situations of each kind TestSituations draws (default: a few, or 1000 in a soak)")
	situationKind    = flag.String("situation-kind", "", "faults or edits: TestSituations draws only that kind (default: both)")
	situationEarlier = flag.String("situation-earlier", "", "the absolute path of an earlier release, which begins the edited pipelines that it can run")
	situationWeir    = flag.String("situation-weir", "", "the absolute path of the weir that TestSituations tests (default: that of this tree)")
)

// These cases differ from those of the suites only in what a run or a second run does with them.
var (
	tapVariants = map[string]tapCase{
		"file csv":          csvTap,
		"glob parquet":      parquetTap,
		"glob json":         documentsTap,
		"glob cri":          containerTap("glob: 'in*.log'"),
		"glob cri followed": containerTap("glob: 'in*.log', follow: true"),
		"kafka to end":      byPattern(kafkaTapWith("kfake", "until: end")),
		"kafka group":       kafkaTapWith("kfake", "until: end, group: TOPIC"),
		"postgres table":    postgresTap("table: lines, cursor: [n]"),
	}
	sinkVariants = map[string]sinkCase{
		"file csv":        csvSink,
		"file parquet":    parquetSink,
		"s3 by time":      s3TimeSink,
		"sqlite upsert":   upserting(sqliteSink),
		"postgres upsert": upserting(postgresSink),
	}
)

// byPattern has a Kafka tap find its topic by a pattern, and begin at a time.
func byPattern(tap tapCase) tapCase {
	return func(r *rig) (string, func(int, int)) {
		role, feed := tap(r)
		role = regexp.MustCompile(`topic: '?([\w.-]+)'?`).ReplaceAllString(role, "topic: '^${1}$$'")
		return strings.Replace(role, "from: earliest", "from: 2020-01-01", 1), feed
	}
}

// TestSituations draws two kinds of situations from each seed: faults with an unchanged file, and edits between runs.
func TestSituations(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	sideBySide(t)
	binary := cmp.Or(*situationWeir, "weir")
	if *situationWeir == "" && tier.Running == tier.Soak {
		binary = built(t)
	}
	if !slices.Contains([]string{"", "faults", "edits"}, *situationKind) {
		t.Fatalf("there is no kind of situation %q", *situationKind)
	}
	if *situationKind != "edits" {
		drawFaults(t, binary, cmp.Or(*situationDraws, tier.Size[uint64](12, 1000)))
	}
	if *situationKind != "faults" {
		drawEdits(t, binary, cmp.Or(*situationDraws, tier.Size[uint64](20, 1000)))
	}
}

func drawEdits(t *testing.T, binary string, draws uint64) {
	tier.Need(t, "perl")
	for seed := *situationSeed; seed < *situationSeed+draws; seed++ {
		t.Run(fmt.Sprint(seed, ",edits"), func(t *testing.T) {
			sideBySide(t)
			playEdits(t, seed, binary)
		})
	}
}

// TestEachClassOfEditIsDrawn fails if TestSituations changes no key of some class.
func TestEachClassOfEditIsDrawn(t *testing.T) {
	classes := pipefile.EditEffects()
	drawn := map[configkey.EditEffect]bool{configkey.GroupsKeys: true} // Such a key only holds others.
	for _, ed := range edits {
		for key := range strings.FieldsSeq(ed.keys) {
			class := cmp.Or(classes[key], classes["roles.*."+key])
			if class == "" {
				t.Errorf("the edit %q changes %s, which is no key", ed.name, key)
			}
			drawn[class] = true
		}
	}
	for key, class := range classes {
		if !drawn[class] {
			t.Errorf("no edit changes a key of the class %q, such as %s", class, key)
			drawn[class] = true
		}
	}
}

// drawFaults draws a tap, a job, a sink, a way to run and some interruptions from each seed. Whenever the job is done, the sink must
// hold what a plain model computes, and only the duplicates that the traits allow.
func drawFaults(t *testing.T, binary string, draws uint64) {
	taps, sinks := allTapCases(t), allSinkCases(t)
	maps.Copy(taps, tapVariants)
	maps.Copy(sinks, sinkVariants)
	// Files and upserts have the most rules about a second run, so they get more lots.
	tapLots := lots(taps, "file", "file csv", "file csv", "file csv", "stdin", "kafka group")
	sinkLots := lots(sinks, "file", "file", "file", "file", "sqlite upsert", "sqlite upsert")
	pool := &serverPool{owner: t, servers: make(map[string]*servertest.Server)}
	clusters := map[string]execCluster{quickPath: startExecCluster(t, binary, quickPath), slowPath: startExecCluster(t, binary, slowPath)}
	for seed := *situationSeed; seed < *situationSeed+draws; seed++ {
		dice := rand.New(rand.NewPCG(seed, 0))
		tap, sink := tapLots[dice.IntN(len(tapLots))], sinkLots[dice.IntN(len(sinkLots))]
		t.Run(fmt.Sprintf("%d,%s,%s", seed, tap, sink), func(t *testing.T) {
			s := &situation{rig: newRig(t, "unused"), Rand: dice, seed: seed, binary: binary, cluster: clusters[pathOfSeed(seed)]}
			s.pool = pool
			s.env = append(s.env, pathOfSeed(seed))
			s.script = new(strings.Builder)
			s.note("export %s", pathOfSeed(seed))
			s.snapshot = tap == "postgres query"
			defer s.report()
			s.draw(taps[tap], sinks[sink])
			t.Log(s.summary())
			s.play()
			s.checkCalls()
		})
	}
}

// lots returns the names of the cases, with one implementation of Kafka.
func lots[Case any](cases map[string]Case, more ...string) []string {
	names := append(slices.Sorted(maps.Keys(cases)), more...)
	return slices.DeleteFunc(names, func(name string) bool { return name == "kafka real" || name == "kafka librdkafka" })
}

// An interruption keeps a run from doing the whole job.
type interruption string

const (
	signalled    interruption = "signal"     // while the gate holds a line
	killedMidway interruption = "kill"       // likewise
	killedEarly  interruption = "early kill" // as weir makes its first files
	badInput     interruption = "bad input"  // The tap cannot read a line until it is corrected.
	badLine      interruption = "bad line"   // The gate refuses a line until it is corrected. A dead letter is then replayed.
)

// A situation is what a seed draws, and how far it has been played.
type situation struct {
	*rig
	*rand.Rand
	seed    uint64
	binary  string
	cluster execCluster

	tap       connector.TapTraits
	sink      connector.SinkTraits
	add       func(first, end int)
	read      func() []arrival
	snapshot  bool // The tap reads nothing more once a run in its data directory has finished.
	hasServer bool // It needs more than files.
	job       []operation
	totals    bool   // The job ends with summing, or with windows over an input that ends.
	way       string // run, up or join
	dataDir   bool
	rounds    [][]interruption // Each round adds input, and does the job to its end.

	lines   int          // of the input
	batches [][]modelRow // the input, by the run that is to finish it
	allowed tolerance
	runs    int
}

func (s *situation) one(texts ...string) string { return texts[s.IntN(len(texts))] }

func (s *situation) oneIn(n int) bool { return s.IntN(n) == 0 }

func (s *situation) summary() string {
	var names []string
	for _, op := range s.job {
		names = append(names, op.name)
	}
	return fmt.Sprintf("%v, %s, data directory %t, %q", names, s.way, s.dataDir, s.rounds)
}

// remembers reports whether a run continues where the last one ended. Otherwise its input starts over. Without a data directory, a tap
// upstream of a total commits nothing.
func (s *situation) remembers() bool { return s.dataDir && s.tap.Resumes || s.tap.Commits && !s.totals }

func (s *situation) draw(tap tapCase, sink sinkCase) {
	in := s.openEnd("in", func(r *rig) (role string) {
		role, s.add = tap(r)
		return role
	})
	out := s.openEnd("out", func(r *rig) (keys string) {
		keys, s.read = sink(r)
		return keys
	})
	s.tap, s.sink = s.traits(in, out)
	s.way = s.one("run", "run", "run", "run", "up", "join")
	s.dataDir = !s.oneIn(3) && s.way != "join"
	s.drawRounds()
	s.drawJob()
	s.drawState()
	text := s.drawFile(in, out)
	if s.sink.Upserts && strings.Contains(text, "by: key") { // Lint refuses blocks that a key takes apart upstream of an order.
		text = strings.ReplaceAll(text, "records: block", "records: line")
	}
	s.writeFile("weir.yaml", text)
	s.note("cat >weir.yaml <<'END'\n%sEND", text)
}

// openEnd gives a tap or a sink a store and a password of its own.
func (s *situation) openEnd(role string, open func(*rig) string) string {
	r := *s.rig
	r.suffix = fmt.Sprint(role, s.seed)
	keys := open(&r)
	s.hasServer = s.hasServer || r.server != nil
	for i, variable := range s.env {
		if strings.HasPrefix(variable, "PASSWORD=") {
			s.env[i] = role + variable
		}
	}
	return strings.ReplaceAll(keys, "${PASSWORD}", "${"+role+"PASSWORD}")
}

func (s *situation) drawRounds() {
	s.rounds = [][]interruption{nil}
	if s.oneIn(6) || s.tap.Endless && !s.remembers() { // Nothing would tell when an endless tap has read all again.
		return
	}
	if s.oneIn(3) && !(s.snapshot && s.dataDir) {
		s.rounds = append(s.rounds, nil)
	}
	for i := range s.rounds {
		switch flaw := s.IntN(5); { // It comes first, while its line is sure to be unread.
		case flaw < 2 && s.tap.File != "" && !s.tap.Endless:
			s.rounds[i] = []interruption{badInput}
		case flaw == 2 && (s.tap.Resumes || !s.dataDir):
			s.rounds[i] = []interruption{badLine}
		}
		for range s.IntN(4 - len(s.rounds)) {
			s.rounds[i] = append(s.rounds[i], []interruption{signalled, killedMidway, killedEarly}[s.IntN(3)])
		}
	}
}

func (s *situation) drawJob() {
	for _, op := range []operation{filtering, doubling} {
		if s.oneIn(3) {
			s.job = append(s.job, op)
		}
	}
	undisturbed := len(s.rounds) == 1 && len(s.rounds[0]) == 0
	s.allowed.anyOrder = true
	switch {
	case s.oneIn(3) && undisturbed: // A program's memory ends with its run.
		s.job = append(s.job, folding, numbering)
	case s.oneIn(3) && !s.tap.Endless:
		s.job = append(s.job, summing)
		s.totals = true
	case s.sink.Upserts && s.tap.Ordered:
		s.job = append(s.job, folding)
	default:
		s.allowed.anyOrder = s.oneIn(2) || !s.tap.Ordered || !s.sink.WritesByteStream() || strings.Contains(s.sink.File, "{json:")
	}
}

// gateCode refuses line N while the file bad-N exists. It holds the line while hold-N exists, and says so by the directory held.
const gateCode = `exit 65 if -e "DIR/bad-$n"; mkdir "DIR/held" if -e "DIR/hold-$n"; select undef, undef, undef, 0.02 while -e "DIR/hold-$n"; print`

// drawFile chooses among the pipeline files that must do the same job.
func (s *situation) drawFile(in, out string) string {
	roles := append(s.asking(), s.job...)
	if slices.ContainsFunc(slices.Concat(s.rounds...), func(i interruption) bool { return i != killedEarly && i != badInput }) {
		dir := "."
		if s.way == "join" {
			dir = s.dir
		}
		code := strings.ReplaceAll(gateCode, "DIR", dir)
		roles = append([]operation{{name: "gate", forms: []string{perlRole("line", code), perlRole("each", code)}}}, roles...)
	}
	if strings.Contains(in, "format: ") {
		roles = append([]operation{{name: "message", forms: []string{`jq: '.message | fromjson'`}}}, roles...)
	}
	graph := []string{"in"}
	var text, edges string
	for _, op := range roles {
		keys := s.one(op.forms...)
		if s.oneIn(4) && !strings.Contains(keys, "mode: whole") {
			keys += ", nodes: 2"
		}
		text += fmt.Sprintf("  %s: {%s}\n", op.name, keys)
		if op.edge != "" {
			edges = fmt.Sprintf("edges:\n  %s -> %s: %s\n", graph[len(graph)-1], op.name, op.edge)
		}
		graph = append(graph, op.name)
	}
	if !s.allowed.anyOrder {
		out += ", order: source"
	}
	return fmt.Sprintf("pipeline: p\ngraph: %s -> out\nroles:\n  in: %s\n%s  out: {sink: %s}\n%s", strings.Join(graph, " -> "), in, text, out, edges)
}

func csvTap(r *rig) (string, func(int, int)) {
	r.writeFile("in.txt", "n,pad\n")
	r.note("echo n,pad >in.txt")
	return "{tap: {file: in.txt, csv: {numbers: [n]}}}", func(first, end int) {
		var lines []string
		for n := first; n < end; n++ {
			lines = append(lines, fmt.Sprintf("%d,%s", n, padding(n)))
		}
		r.appendLines("in.txt", lines)
		r.note(`lines %d %d | sed 's/"[a-z]*"://g' | tr -d '{}"' >>in.txt`, first, end)
	}
}

// rewritten adds lines to a file through a script of perl -p.
func rewritten(r *rig, name, script string) func(int, int) {
	return func(first, end int) {
		command := fmt.Sprintf("perl -pe '%s' >>%s", script, name)
		cmd := exec.Command("sh", "-c", command)
		cmd.Dir = r.dir
		cmd.Stdin = bytes.NewReader(textOf(inputLines(first, end)))
		r.must(cmd.Run())
		r.note("lines %d %d | %s", first, end, command)
	}
}

func documentsTap(r *rig) (string, func(int, int)) {
	return "{tap: {glob: 'in*.json', json: '.rows[]'}}", rewritten(r, "in.json", `s/,/,\n /; $_ = qq({"rows": [$_]})`)
}

// containerTap spreads each line over three entries of in.log, and each event overlaps the next.
func containerTap(keys string) tapCase {
	const script = `$s = $. % 2 ? "stdout" : "stderr"; /(...)(.*,)(.*)/; $_ = "T $s P $1\n${rest}T $s F $2\n"; $rest = "T $s F  $3\n"; END { print $rest }`
	return func(r *rig) (string, func(int, int)) {
		return "{tap: {" + keys + ", format: cri, multiline: {continue: '^ '}}}", rewritten(r, "in.log", script)
	}
}

func upserting(table sinkCase) sinkCase {
	return func(r *rig) (string, func() []arrival) {
		sink, read := table(r)
		return strings.TrimSuffix(sink, "}}") + ", columns: {n: json:n, body: body}, upsert: [n]}}", read
	}
}
