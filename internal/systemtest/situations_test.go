package systemtest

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
	"weir/internal/servertest"
	"weir/internal/tier"
)

var (
	situationSeed    = flag.Uint64("situation-seed", tier.Size(24, uint64(time.Now().Unix())), "the first seed of TestSituations")
	situationCount   = flag.Uint64("situation-draws", 0, "how many situations of each kind TestSituations draws (default: a few, or 1000 in a soak)")
	situationKind    = flag.String("situation-kind", "", "faults, edits, remedies, files, tables, arrays, updates or promises: TestSituations draws only that kind (default: all)")
	situationEarlier = flag.String("situation-earlier", "", "the absolute path of an earlier release, which begins the pipelines of edits and files that it can run")
	situationWeir    = flag.String("situation-weir", "", "the absolute path of the weir that TestSituations tests (default: that of this tree)")
)

// These cases differ from those of the connector suites only in how a run, or a second run, treats them.
var (
	tapVariants = map[string]tapCase{
		"file csv":          csvTap,
		"glob parquet":      parquetTap,
		"glob slices":       slicesTap,
		"glob json":         documentsTap,
		"glob cri":          containerTap("glob: 'in*.log'"),
		"glob cri followed": containerTap("glob: 'in*.log', follow: true"),
		"kafka to end":      withTopicPattern(kafkaTapWith("kfake", "until: end")),
		"kafka group":       kafkaTapWith("kfake", "until: end, group: TOPIC"),
		"postgres table":    postgresTap("table: lines, cursor: [n]"),
	}
	sinkVariants = map[string]sinkCase{
		"file csv":        csvSink,
		"file parquet":    parquetSink,
		"s3 by time":      s3TimeSink,
		"sqlite upsert":   withUpsert(sqliteSink),
		"postgres upsert": withUpsert(postgresSink),
	}
)

// withTopicPattern makes a Kafka tap select its topic by a pattern, and start at a timestamp.
func withTopicPattern(tap tapCase) tapCase {
	return func(r *connectorRig) (string, func(int, int)) {
		role, feed := tap(r)
		role = regexp.MustCompile(`topic: '?([\w.-]+)'?`).ReplaceAllString(role, "topic: '^${1}$$'")
		return strings.Replace(role, "from: earliest", "from: 2020-01-01", 1), feed
	}
}

// TestSituations is a randomized end-to-end test that compares the output of real weir processes with a reference
// model. Each seed generates three scenarios, or "situations": one that interrupts the runs of an unchanged pipeline with
// faults, one that edits the pipeline between runs, and one that follows weir's remedies while old input disappears.
// The kind "files" changes whole files between runs, "tables" and "arrays" send random values through functions, "updates"
// compares --update with a fresh run, and "promises" tries every pair of features.
func TestSituations(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	parallelUnlessMeasuring(t)
	binary := cmp.Or(*situationWeir, "weir")
	if *situationWeir == "" && tier.Running == tier.Soak {
		binary = buildWeir(t)
	}
	if !slices.Contains([]string{"", "faults", "edits", "remedies", "files", "tables", "arrays", "updates", "promises"}, *situationKind) {
		t.Fatalf("there is no kind of situation %q", *situationKind)
	}
	isSelected := func(kind string) bool { return *situationKind == "" || *situationKind == kind }
	if isSelected("faults") {
		runFaultScenarios(t, binary, cmp.Or(*situationCount, tier.Size[uint64](12, 1000)))
	}
	if isSelected("edits") {
		runEditScenarios(t, binary, cmp.Or(*situationCount, tier.Size[uint64](20, 1000)))
	}
	if isSelected("remedies") {
		runRemedyScenarios(t, binary, cmp.Or(*situationCount, tier.Size[uint64](12, 1000)))
	}
	if isSelected("files") {
		runFileScenarios(t, binary, cmp.Or(*situationCount, tier.Size[uint64](12, 1000)))
	}
	if isSelected("tables") {
		runTableScenarios(t, binary, cmp.Or(*situationCount, tier.Size[uint64](8, 1000)))
	}
	if isSelected("arrays") {
		runArrayScenarios(t, binary, cmp.Or(*situationCount, tier.Size(uint64(len(arrayFeatures)), 1000)))
	}
	if isSelected("updates") {
		runUpdateScenarios(t, binary, cmp.Or(*situationCount, tier.Size[uint64](12, 1000)))
	}
	if isSelected("promises") {
		t.Run("promises", func(t *testing.T) { runPromiseScenarios(t, binary) })
	}
}

// nodesPerSituation is an average: most situations use weir run, and some weir up.
const nodesPerSituation = 3

func situationSeeds(t *testing.T, count uint64) []uint64 {
	const shares = 4
	return tier.Share(t, shares, tier.Range(*situationSeed, count))
}

func runRemedyScenarios(t *testing.T, binary string, count uint64) {
	tier.Need(t, "perl")
	cluster := startExecCluster(t, binary, fastPathEnv)
	for _, seed := range situationSeeds(t, count) {
		t.Run(fmt.Sprint(seed, ",remedies"), func(t *testing.T) {
			parallelWithNodes(t, nodesPerSituation)
			runRemedyScenario(t, seed, binary, cluster)
		})
	}
}

func runEditScenarios(t *testing.T, binary string, count uint64) {
	tier.Need(t, "perl")
	for _, seed := range situationSeeds(t, count) {
		t.Run(fmt.Sprint(seed, ",edits"), func(t *testing.T) {
			parallelWithNodes(t, nodesPerSituation)
			runEditScenario(t, seed, binary)
		})
	}
}

// TestEditsCoverEachKeyClass fails if there is a class of pipeline file keys that no edit of TestSituations changes.
func TestEditsCoverEachKeyClass(t *testing.T) {
	classes := pipefile.EditEffects()
	covered := map[configkey.EditEffect]bool{configkey.GroupsKeys: true} // Keys of this class only contain other keys.
	for _, ed := range edits {
		for key := range strings.FieldsSeq(ed.keys) {
			class := cmp.Or(classes[key], classes["roles.*."+key])
			if class == "" {
				t.Errorf("the edit %q changes %s, which is no key", ed.name, key)
			}
			covered[class] = true
		}
	}
	for key, class := range classes {
		if !covered[class] {
			t.Errorf("no edit changes a key of the class %q, such as %s", class, key)
			covered[class] = true
		}
	}
}

// runFaultScenarios generates a tap, a job, a sink, a run mode and some interruptions from each seed. Whenever the job
// has finished, the sink must hold what the model computes, with only the duplicates that the connectors' traits allow.
func runFaultScenarios(t *testing.T, binary string, count uint64) {
	taps, sinks := allTapCases(t), allSinkCases(t)
	maps.Copy(taps, tapVariants)
	maps.Copy(sinks, sinkVariants)
	// Files and upserts have the most rules about a second run, so they get more weight.
	tapChoices := weightedNames(taps, "file", "file csv", "file csv", "file csv", "stdin", "kafka group")
	sinkChoices := weightedNames(sinks, "file", "file", "file", "file", "sqlite upsert", "sqlite upsert")
	pool := &serverPool{owner: t, servers: make(map[string]*servertest.Server)}
	clusters := map[string]execCluster{fastPathEnv: startExecCluster(t, binary, fastPathEnv), slowPathEnv: startExecCluster(t, binary, slowPathEnv)}
	for _, seed := range situationSeeds(t, count) {
		rng := rand.New(rand.NewPCG(seed, 0))
		tap, sink := tapChoices[rng.IntN(len(tapChoices))], sinkChoices[rng.IntN(len(sinkChoices))]
		t.Run(fmt.Sprintf("%d,%s,%s", seed, tap, sink), func(t *testing.T) {
			s := &faultScenario{connectorRig: newConnectorRig(t, slices.Repeat([]string{"unused"}, nodesPerSituation)...), Rand: rng, seed: seed, binary: binary, cluster: clusters[pathEnvForSeed(seed)]}
			s.pool = pool
			s.env = append(s.env, pathEnvForSeed(seed))
			s.script = new(strings.Builder)
			s.logStep("export %s", pathEnvForSeed(seed))
			s.snapshot = tap == "postgres query"
			defer s.printReproScript()
			s.generate(taps[tap], sinks[sink])
			t.Log(s.summary())
			s.runRounds()
			s.checkRepeatedCalls()
		})
	}
}

// weightedNames returns the names of cases followed by more, which increases the weight of those. It keeps only one
// Kafka implementation.
func weightedNames[Case any](cases map[string]Case, more ...string) []string {
	names := append(slices.Sorted(maps.Keys(cases)), more...)
	return slices.DeleteFunc(names, func(name string) bool { return name == "kafka real" || name == "kafka librdkafka" })
}

// An interruption prevents a run from finishing the job.
type interruption string

const (
	signalled    interruption = "signal"     // while the gate blocks on a line
	killedMidway interruption = "kill"       // while the gate blocks on a line
	killedEarly  interruption = "early kill" // while weir creates its first files
	badInput     interruption = "bad input"  // the tap cannot read a line until it is corrected
	badLine      interruption = "bad line"   // the gate rejects a line until it is corrected; any dead letter is then replayed
)

// A faultScenario is the pipeline and the interruptions that one seed generates, and its progress so far.
type faultScenario struct {
	*connectorRig
	*rand.Rand
	seed    uint64
	binary  string
	cluster execCluster

	tap       connector.TapTraits
	sink      connector.SinkTraits
	add       func(first, end int)
	read      func() []storedLine
	snapshot  bool      // the tap reads nothing more once a run in its data directory has finished
	hasServer bool      // the scenario needs more than local files
	csvOps    []modelOp // the roles that must follow a tap which is parsed because of its name
	job       []modelOp
	totals    bool   // the job ends with sumOp, or with windows over bounded input
	runMode   string // "run", "up" or "join"
	dataDir   bool
	rounds    [][]interruption // each round adds input, suffers its interruptions, and finishes the job

	lines          int          // input lines written so far
	batches        [][]modelRow // the input, grouped by the run that should finish it
	allowed        outputTolerance
	runAndCheckRSS int

	hasBadLine bool // the input has a line that becomes a dead letter
}

func (s *faultScenario) pickOne(texts ...string) string { return texts[s.IntN(len(texts))] }

func (s *faultScenario) oneIn(n int) bool { return s.IntN(n) == 0 }

func (s *faultScenario) summary() string {
	var names []string
	for _, op := range s.job {
		names = append(names, op.name)
	}
	return fmt.Sprintf("%v, %s, data directory %t, %q", names, s.runMode, s.dataDir, s.rounds)
}

// resumes reports whether a run continues where the previous one ended, instead of reading its input from the start.
// Without a data directory, a tap upstream of a total commits nothing.
func (s *faultScenario) resumes() bool {
	return s.dataDir && s.tap.Resumes || s.tap.Commits && !s.totals
}

func (s *faultScenario) generate(tap tapCase, sink sinkCase) {
	in, add := openConnector(s.connectorRig, "in", s.seed, tap)
	out, read := openConnector(s.connectorRig, "out", s.seed, sink)
	s.add, s.read, s.hasServer = add, read, s.server != nil
	s.tap, s.sink = s.traits(in, out)
	s.runMode = s.pickOne("run", "run", "run", "run", "up", "join")
	s.dataDir = !s.oneIn(3) && s.runMode != "join"
	s.generateRounds()
	s.generateJob()
	s.addStatefulOps()
	if s.reliesOnDefaults() {
		in, out = s.useCSVByName(in, out)
	}
	text := s.generateFile(in, out)
	if s.reliesOnDefaults() {
		text = useWholeModeByTool(text)
	}
	if s.sink.Upserts && strings.Contains(text, "by: key") { // Lint rejects blocks that a keyed edge splits upstream of an ordered role.
		text = strings.ReplaceAll(text, "records: block", "records: line")
	}
	s.writeFile("weir.yaml", text)
	s.logStep("cat >weir.yaml <<'END'\n%sEND", text)
}

// openConnector opens a tapCase or a sinkCase with its own store, which role and id name, and its own password variable.
func openConnector[Access any](r *connectorRig, role string, id uint64, open func(*connectorRig) (string, Access)) (string, Access) {
	own := *r
	own.suffix = fmt.Sprint(role, id)
	keys, access := open(&own)
	r.server = own.server
	for i, variable := range r.env {
		if strings.HasPrefix(variable, "PASSWORD=") {
			r.env[i] = role + variable
		}
	}
	return strings.ReplaceAll(keys, "${PASSWORD}", "${"+role+"PASSWORD}"), access
}

func (s *faultScenario) generateRounds() {
	s.rounds = [][]interruption{nil}
	if s.oneIn(6) || s.tap.Endless && !s.resumes() { // There would be no way to tell when an unbounded tap has reread everything.
		return
	}
	if s.oneIn(3) && !(s.snapshot && s.dataDir) {
		s.rounds = append(s.rounds, nil)
	}
	for i := range s.rounds {
		switch roll := s.IntN(5); { // A bad line comes first, while it is certain to be unread.
		case roll < 2 && s.tap.File != "" && !s.tap.Endless:
			s.rounds[i] = []interruption{badInput}
		case roll == 2 && (s.tap.Resumes || !s.dataDir):
			s.rounds[i] = []interruption{badLine}
		}
		for range s.IntN(4 - len(s.rounds)) {
			s.rounds[i] = append(s.rounds[i], []interruption{signalled, killedMidway, killedEarly}[s.IntN(3)])
		}
	}
}

func (s *faultScenario) generateJob() {
	for _, op := range []modelOp{filterOp, doubleOp} {
		if s.oneIn(3) {
			s.job = append(s.job, op)
		}
	}
	undisturbed := len(s.rounds) == 1 && len(s.rounds[0]) == 0
	s.allowed.anyOrder = true
	switch {
	case s.oneIn(3) && undisturbed: // A program's memory is lost when its run ends.
		s.job = append(s.job, foldOp, numberOp)
	case s.oneIn(3) && !s.tap.Endless:
		s.job = append(s.job, sumOp)
		s.totals = true
	case s.sink.Upserts && s.tap.Ordered:
		s.job = append(s.job, foldOp)
	default:
		s.allowed.anyOrder = s.oneIn(2) || !s.tap.Ordered || !s.sink.WritesByteStream() || strings.Contains(s.sink.File, "{json:")
	}
}

// gateCode is the program of the role "gate". It rejects line N while the file bad-N exists. It blocks on line N while
// hold-N exists, and signals that by creating the directory "held".
const gateCode = `exit 65 if -e "DIR/bad-$n"; mkdir "DIR/held" if -e "DIR/hold-$n"; select undef, undef, undef, 0.02 while -e "DIR/hold-$n"; print`

// generateFile picks one of the many pipeline files that implement the scenario's job.
func (s *faultScenario) generateFile(in, out string) string {
	roles := append(s.cachingRole(), s.job...)
	if slices.ContainsFunc(slices.Concat(s.rounds...), func(i interruption) bool { return i != killedEarly && i != badInput }) {
		dir := "."
		if s.runMode == "join" {
			dir = s.dir
		}
		code := strings.ReplaceAll(gateCode, "DIR", dir)
		roles = append([]modelOp{{name: "gate", variants: []string{perlRole("line", code), perlRole("each", code)}}}, roles...)
	}
	if strings.Contains(in, "format: ") {
		roles = append([]modelOp{{name: "message", variants: []string{`jq: '.message | fromjson'`}}}, roles...)
	}
	graph := []string{"in"}
	var text, edges string
	for _, op := range slices.Concat(s.csvOps, roles) {
		keys := s.pickOne(op.variants...)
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

func csvTap(r *connectorRig) (string, func(int, int)) {
	r.writeFile("in.txt", "n,pad\n")
	r.logStep("echo n,pad >in.txt")
	return "{tap: {file: in.txt, csv: {numbers: [n]}}}", func(first, end int) {
		var lines []string
		for n := first; n < end; n++ {
			lines = append(lines, fmt.Sprintf("%d,%s", n, padding(n)))
		}
		r.appendLines("in.txt", lines)
		r.logStep(`lines %d %d | sed 's/"[a-z]*"://g' | tr -d '{}"' >>in.txt`, first, end)
	}
}

// transformingWriter returns a function that appends input lines to a file, after passing them through "perl -p".
func transformingWriter(r *connectorRig, name, script string) func(int, int) {
	return func(first, end int) {
		command := fmt.Sprintf("perl -pe '%s' >>%s", script, name)
		cmd := exec.Command("sh", "-c", command)
		cmd.Dir = r.dir
		cmd.Stdin = bytes.NewReader(joinTextLines(inputLines(first, end)))
		r.must(cmd.Run())
		r.logStep("lines %d %d | %s", first, end, command)
	}
}

func documentsTap(r *connectorRig) (string, func(int, int)) {
	return "{tap: {glob: 'in*.json', json: '.rows[]'}}", transformingWriter(r, "in.json", `s/,/,\n /; $_ = qq({"rows": [$_]})`)
}

// containerTap splits each line over three entries of the container log in.log, and overlaps each event with the next.
func containerTap(keys string) tapCase {
	const script = `$s = $. % 2 ? "stdout" : "stderr"; /(...)(.*,)(.*)/; $_ = "T $s P $1\n${rest}T $s F $2\n"; $rest = "T $s F  $3\n"; END { print $rest }`
	return func(r *connectorRig) (string, func(int, int)) {
		return "{tap: {" + keys + ", format: cri, multiline: {continue: '^ '}}}", transformingWriter(r, "in.log", script)
	}
}

func withUpsert(table sinkCase) sinkCase {
	return func(r *connectorRig) (string, func() []storedLine) {
		sink, read := table(r)
		return strings.TrimSuffix(sink, "}}") + ", columns: {n: json:n, body: body}, upsert: [n]}}", read
	}
}
