package systemtest

import (
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/minio/minio-go/v7"

	"weir/internal/cli/clitest"
	"weir/internal/connector"
	"weir/internal/failure/exitcode"
	"weir/internal/servertest/miniotest"
)

// A rerunChange is what the user does between two runs.
type rerunChange string

const (
	noChange       rerunChange = "nothing changes"
	moreInput      rerunChange = "input is added"
	editedRole     rerunChange = "a role is edited"
	correctedInput rerunChange = "a line is corrected"
	damagedInput   rerunChange = "input is added, and a damaged file is removed after a run"
)

const (
	// correction is what a corrected line adds to its result. It exceeds every version of the role "work".
	correction = 100
	// maxRejections is how many times in a row a user may have to follow advice.
	maxRejections = 3
)

// A rerunScenario repeats the plain command of a rerunCase, after each rerunChange. One rule holds for all connectors: a run
// gives the results of a fresh run, or exits 78 without changing the output, and then its advice must lead to those results.
type rerunScenario struct {
	rerunCase
	*projectDir
	// fixture has the tap's clients and the nodes, and counts the items.
	fixture       *promiseScenario
	rig           *connectorRig
	rng           *rand.Rand
	emptyTable    func()
	removeObjects func()

	tapYAML, sinkYAML string
	version           int // of the role "work"
	correctedItem     int
	readItems         int // how many items the last run has found

	node                 *loggedProcess // runs the schedule
	nodeTap, appliedFile string         // the tap with which node has started, and the file that the cluster has

	// obsolete has the rows that a sink which cannot take any back had received before the last start over.
	obsolete []string
}

func newRerunScenario(t *testing.T, id uint64, c rerunCase, binary string, pool *serverPool) *rerunScenario {
	f := &promiseScenario{projectDir: newProjectDir(t, binary), sockets: clitest.ShortTempDir(t), nodeAddrs: make(map[string]string),
		clients: itemClients{resent: make(map[int]int)}}
	f.tap, f.sink, f.format = c.tap, &c.sink.promiseSink, jsonLines
	s := &rerunScenario{rerunCase: c, projectDir: f.projectDir, fixture: f, rig: newPooledRig(t, f.dir, pool),
		rng: rand.New(rand.NewPCG(*situationSeed, id)), version: 1}
	t.Cleanup(func() {
		f.clients.running.Wait()
		if t.Failed() {
			t.Logf("the steps were:\n%s", &s.script)
		}
	})
	awaitTaggedOnCleanup(t, s.tag)
	s.rig.formatInput = s.inputLine
	taps, sinks := f.rerunConnectorCases(t)
	s.tapYAML, f.add = openConnector(s.rig, "in", id, taps[c.tap.name])
	s.sinkYAML, f.read = openConnector(s.rig, "out", id, sinks[c.sink.name])
	_, s.emptyTable = openConnector(s.rig, "out", id, s.openTable)
	_, s.removeObjects = openConnector(s.rig, "out", id, s.openBucket)
	s.env = slices.Concat(s.env, s.rig.env, []string{pathEnvForSeed(id), "XDG_RUNTIME_DIR=" + f.sockets, "XDG_CACHE_HOME=" + f.sockets})
	s.logStep("export %s", pathEnvForSeed(id))
	return s
}

// openTable returns a function that deletes the rows of the sink's table.
func (s *rerunScenario) openTable(r *connectorRig) (string, func()) {
	return "", func() {
		s.logStep("# The table is emptied.")
		if s.sink.Database == "" {
			_, with := r.startPostgres()
			with(func(c *pgx.Conn) error {
				_, err := c.Exec(s.t.Context(), r.withSuffix("DELETE FROM lines"))
				return err
			})
			return
		}
		db, err := sql.Open("sqlite", "file:"+s.path("out.db")+"?_pragma=busy_timeout(60000)")
		s.must(err)
		defer db.Close()
		_, err = db.Exec("DELETE FROM lines")
		s.must(err)
	}
}

// openBucket returns a function that deletes the sink's objects.
func (s *rerunScenario) openBucket(r *connectorRig) (string, func()) {
	return "", func() {
		s.logStep("# The objects are removed.")
		client, bucket := miniotest.Client(s.t, r.getServer("minio", nil)), r.withSuffix("bucket")
		for object := range client.ListObjectsIter(s.t.Context(), bucket, minio.ListObjectsOptions{Recursive: true}) {
			s.must(client.RemoveObject(s.t.Context(), bucket, object.Key, minio.RemoveObjectOptions{}))
		}
	}
}

func (s *rerunScenario) inputLine(n int) string {
	if n == s.correctedItem {
		return fmt.Sprintf(`{"n":%d,"correction":%d}`, n, correction)
	}
	return jsonLines.text(n)
}

func (s *rerunScenario) play() {
	changes := []rerunChange{moreInput, editedRole}
	if !s.tap.Endless {
		changes = append(changes, noChange)
	}
	// A log or a stream has no earlier lines to correct.
	if hasInputFiles := s.tap.hasFiles() || s.tap.feedsAgain(); hasInputFiles && !s.tap.Follows && !s.tap.Endless && !s.consumesInput() {
		changes = append(changes, correctedInput)
	}
	if strings.Contains(s.tapYAML, "glob: 'src/*'") && s.tap.name != wholeFilesCase && !s.tap.Endless && s.mode == withDataDir {
		changes = append(changes, damagedInput)
	}
	s.rng.Shuffle(len(changes), func(i, j int) { changes[i], changes[j] = changes[j], changes[i] })
	for _, change := range append([]rerunChange{moreInput}, changes...) {
		s.apply(change)
		s.rerun(change)
		s.readItems = s.fixture.items
	}
}

var generatedRecords = regexp.MustCompile(`records: \d+`)

func (s *rerunScenario) apply(change rerunChange) {
	s.logStep("# Now %s.", change)
	f := s.fixture
	if s.consumesInput() && s.tap.feedsAgain() {
		s.shell(": >in.txt")
	}
	if change == moreInput || change == damagedInput || s.tap.Endless { // Only the results of new input show that a run without an end has caught up.
		f.addBatch()
		s.tapYAML = generatedRecords.ReplaceAllString(s.tapYAML, fmt.Sprint("records: ", f.items))
	}
	switch change {
	case editedRole:
		s.version++
	case damagedInput:
		s.shell("seq 100 | gzip | head -c 12 >src/0.gz")
		if run := s.run(""); run.code != exitcode.Data && run.code != exitcode.Config {
			s.t.Fatalf("the run with a damaged file has exited with %d:\n%s", run.code, run.output())
		}
		s.shell("rm src/0.gz")
	case correctedInput:
		s.correctedItem = f.items
		first := f.items + 1 - batchItems // Each batch has its own files, unless all lines are in one.
		if s.tap.Globs == nil && s.tap.Objects == nil {
			s.shell(": >in.txt")
			first = 1
		}
		f.add(first, f.items+1)
	}
}

// consumesInput reports whether the input of a run is gone for the next one, whose results are added whatever was edited. Such
// a run has no end, or gets only new input from its clients, its consumer group or its scheduled program.
func (s *rerunScenario) consumesInput() bool {
	switch s.mode {
	case withDataDir:
		return s.tap.Endless
	case withoutDataDir:
		return s.tap.hasClients() || s.tap.Commits && !s.hasTotal
	}
	return s.tap.feedsAgain()
}

// onlyAdds reports whether the run after a change must simply add to the earlier results, without asking.
func (s *rerunScenario) onlyAdds(change rerunChange) bool {
	if s.mode == withoutDataDir && s.tap.Follows && !s.tap.Endless { // until: end needs a data directory for a file.
		return false
	}
	hasPosition := s.mode != withoutDataDir && s.tap.Resumes && !s.tap.IsSnapshot && s.tap.Spent == ""
	// Only for files does weir know in advance that no new line will follow a total.
	isAdditive := !s.hasTotal && (change == noChange || change == moreInput) || change == noChange && s.tap.hasFiles()
	return s.readItems == 0 || s.consumesInput() || hasPosition && isAdditive
}

// results returns the rows that the pipeline makes of the items from first on.
func (s *rerunScenario) results(first int) (rows []string) {
	values := make(map[int]int)
	for n := first; n <= s.fixture.items; n++ {
		key := n
		if s.hasTotal {
			key = n % 2
		}
		values[key] += s.version
		if n == s.correctedItem {
			values[key] += correction
		}
	}
	for key, value := range values {
		rows = append(rows, fmt.Sprintf(`{"n":%d,"pad":%d}`, key, value))
	}
	return sortedRows(rows)
}

func sortedRows(parts ...[]string) []string {
	return slices.Sorted(slices.Values(slices.Concat(parts...)))
}

func rowsOf(lines []storedLine) (rows []string) {
	for _, stored := range lines {
		if stored.line != "" { // A job without a result yet.
			rows = append(rows, withoutWhitespace(stored.line))
		}
	}
	return sortedRows(rows)
}

func (s *rerunScenario) storedRows() []string { return rowsOf(s.fixture.read()) }

// rerun runs the plain command, follows the advice of each rejection, and checks the output.
func (s *rerunScenario) rerun(change rerunChange) {
	before, flags, rejections := s.storedRows(), "", 0
	for run := s.run(""); run.code != exitcode.OK; run = s.run(flags) {
		rejections++
		if after := s.storedRows(); run.code != exitcode.Config || !slices.Equal(before, after) {
			s.t.Fatalf("the run has exited with %d, and the output has changed from %s to %s:\n%s", run.code, before, after, run.output())
		}
		if s.onlyAdds(change) || rejections > maxRejections {
			s.t.Fatalf("the run is rejected, although %s, and advice was followed %d times:\n%s", change, rejections-1, run.output())
		}
		flags = s.followAdvice(run.output(), flags)
		before = s.storedRows()
	}
	got, fresh := s.storedRows(), s.results(1)
	want := fresh
	switch {
	case s.sink.behavior == connector.OutputDiscarded:
		want = nil
	case s.consumesInput():
		want = sortedRows(before, s.results(s.readItems+1))
	case s.collectsRows():
		// Only stdout may get all results again without the user's word.
		mayRepeat := s.mode == withoutDataDir || rejections > 0 || s.sink.Stdout && !s.onlyAdds(change)
		if mayRepeat && slices.Equal(got, sortedRows(before, fresh)) {
			s.obsolete = before
		}
		want = sortedRows(s.obsolete, fresh)
	case s.mode == withoutDataDir && s.sink.behavior == connector.OutputRewritten && s.readsStream():
		s.checkOldFilesAreKept(before)
	}
	if !slices.Equal(got, want) {
		s.t.Fatalf("after %s, the output has\n%s\nwant\n%s\nBefore the run, it had\n%s", change, got, want, before)
	}
}

// collectsRows reports whether the sink cannot replace its earlier rows, or is told not to.
func (s *rerunScenario) collectsRows() bool {
	if replacesObjects := s.sink.Objects != "" && s.mode == withDataDir && !s.tap.Endless && !s.tap.Commits; replacesObjects {
		return false
	}
	return s.sink.behavior == connector.OutputSent || s.sink.Stdout || s.sink.name == appendingCase && s.mode == withoutDataDir
}

func (s *rerunScenario) readsStream() bool {
	return s.tap.Endless || s.tap.Follows || s.tap.Brokers != nil
}

// checkOldFilesAreKept checks that a run has erased no row whose input a stream may have lost.
func (s *rerunScenario) checkOldFilesAreKept(before []string) {
	copies := rowsOf(s.rig.readParts(true))
	if slices.ContainsFunc(before, func(row string) bool { return !slices.Contains(copies, row) }) {
		s.t.Errorf("the copies of the old files have\n%s\nwant all of\n%s", copies, before)
	}
}

// followAdvice takes the first choice of a rejection that leads to the results of a fresh run. It returns the next run's flags.
func (s *rerunScenario) followAdvice(rejection, flags string) string {
	offers := func(advice string) bool { return strings.Contains(rejection, advice) }
	switch {
	case offers("needs --data-dir"):
		s.mode = withDataDir
		return flags
	case offers("changed: replace"):
		s.tapYAML = strings.Replace(s.tapYAML, "{tap: {", "{tap: {changed: replace, ", 1)
		return flags
	case offers("empty the table and use --from-start"):
		s.emptyTable()
		return "--from-start"
	case offers("empty the table"):
		s.emptyTable()
		return flags
	case offers("remove that output") && s.sink.Directory != "":
		s.logStep("rm -r files")
		s.must(os.RemoveAll(s.rig.path("files")))
		return flags
	case offers("remove that output"):
		s.removeObjects()
		return flags
	case offers("add --update"):
		return flags + " --update"
	case offers("confirm with --allow-duplicates"):
		return flags + " --allow-duplicates"
	case offers("--from-start"):
		return "--from-start"
	}
	s.t.Fatalf("the rejection names no way to the results of a fresh run:\n%s", rejection)
	return ""
}

// run runs the pipeline once, and returns the command that has done so, or that was rejected.
func (s *rerunScenario) run(flags string) *loggedProcess {
	file := s.file(s.tapYAML, s.sinkYAML, s.version)
	s.write("weir.yaml", file)
	switch s.mode {
	case onSchedule:
		return s.trigger(file, flags)
	case withDataDir:
		flags += " --data-dir data"
	}
	run := s.start("run weir.yaml " + flags + s.fixture.redirections())
	if s.tap.Endless {
		s.stopWhenCaughtUp(run)
	}
	return s.wait(run)
}

// stopWhenCaughtUp stops a run without an end once it has processed the newest items, unless it exits first.
func (s *rerunScenario) stopWhenCaughtUp(run *loggedProcess) {
	newest := s.results(s.readItems + 1)
	s.await(run, func() error {
		if s.sink.behavior == connector.OutputDiscarded {
			if s.fixture.pipelineStatus().LinesOut < batchItems {
				return errors.New("the sink has not discarded a batch")
			}
			return nil
		}
		rows := s.storedRows()
		if slices.ContainsFunc(newest, func(row string) bool { return !slices.Contains(rows, row) }) {
			return fmt.Errorf("the output has %s, want all of %s", rows, newest)
		}
		return nil
	})
	if run.hasExited() {
		return
	}
	s.fixture.clients.running.Wait() // A client without a response would send its item again.
	s.signal(run, syscall.SIGTERM)
	if code := s.wait(run).code; code == exitcode.Interrupted || code == exitSignalled {
		run.code = exitcode.OK
	}
}

// trigger applies the file to the node if that has an older one, and starts a scheduled run.
func (s *rerunScenario) trigger(file, flags string) *loggedProcess {
	if s.tapYAML != s.nodeTap { // A node reads the settings of a tap from its own file.
		s.restartNode()
	}
	if s.appliedFile != file || flags != "" {
		if apply := s.wait(s.fixture.startCommand("apply weir.yaml " + flags)); apply.code != exitcode.OK {
			return apply
		}
		s.appliedFile = file
	}
	return s.wait(s.fixture.startCommand("trigger p --wait"))
}

func (s *rerunScenario) restartNode() {
	if s.node != nil {
		s.signal(s.node, syscall.SIGTERM)
		s.wait(s.node)
	}
	roles := slices.DeleteFunc([]string{"in", "json", "work", "sum", "out"}, func(role string) bool {
		return !strings.Contains(s.file(s.tapYAML, s.sinkYAML, s.version), " "+role+": ")
	})
	s.node = s.fixture.startNode("main", "--await-apply --file weir.yaml --role "+strings.Join(roles, ",")+s.fixture.redirections())
	s.nodeTap = s.tapYAML
}
