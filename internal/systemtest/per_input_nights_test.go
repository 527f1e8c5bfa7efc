package systemtest

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/base/glob"
	"weir/internal/cli/clitest"
	"weir/internal/tier"
)

const (
	nightsPipeline = `pipeline: nights
graph: days -> score -> check -> text; check -> table
roles:
  days:  {tap: {glob: 'exports/**/*.jsonl.gz', deleted: keep}, records: line}
  score: {exec: [perl, code/score.pl], mode: line, procs: 2, env: {CONTROL_TOKEN: '${CONTROL_TOKEN}'}}
  check: {jq: '.n += 0'}
  text:  {sink: {file: 'text/{input}.jsonl'}}
  table: {sink: {file: 'table/{input}.parquet'}}
`
	// nightsProgram logs the day of each call. In the middle of a day, it waits while $CONTROL_TOKEN/hold-DAY exists.
	nightsProgram = `$| = 1; $dir = $ENV{CONTROL_TOKEN};
while (<STDIN>) { ($day) = /"day":"(\d+)"/;
  while (/"n":150,/ && -e "$dir/hold-$day") { mkdir "$dir/held"; select undef, undef, undef, 0.02 }
  open CALLS, ">>", "$dir/calls"; print CALLS "$day\n"; close CALLS; s/}$/,"version":%d}/; print }
`
	rowsPerDay    = 200
	retentionDays = 5
)

// A nightlyJob is a project under cron, with a model of what its outputs must be.
type nightlyJob struct {
	t       *testing.T
	root    string
	command []string
	env     []string

	version int               // of the program
	inputs  map[string]string // the text of each day that has not expired
	made    map[string]madeOutput
	checked map[string]string // by path, the size, time and model of an output when it was last compared with a fresh run
}

// madeOutput says from what the outputs of a day were made.
type madeOutput struct {
	input   string
	version int
}

// TestThirtyNights plays a month of a job whose input expires. After each night, every output must equal a fresh run on that one
// file with the version that made it, and only the expected files may have been read. The nights take turns among run, up and
// --join, and so do the kills.
func TestThirtyNights(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "perl")
	parallelUnlessMeasuring(t)
	cluster := startExecCluster(t, "weir", fastPathEnv)
	tier.ReserveNodes(t, nodesPerSituation)
	commands := [][]string{{"run"}, {"up", "--voters", "1"}, {"run", "--join", cluster.addr}}
	j := &nightlyJob{t: t, root: t.TempDir(), inputs: make(map[string]string), made: make(map[string]madeOutput), checked: make(map[string]string)}
	j.writeProject("project", j.version)
	for night := 1; night <= 30; night++ {
		if j.command, j.env = commands[night%len(commands)], nil; slices.Contains(j.command, "--join") {
			j.env = []string{cluster.secret}
		}
		j.play(night)
		j.checkOutputs(night)
	}
}

func dayName(day int) string { return fmt.Sprintf("%02d", day) }

func (j *nightlyJob) play(night int) {
	today, yesterday := dayName(night), dayName(night-1)
	j.export(today, "first", "")
	delete(j.inputs, dayName(night-retentionDays))
	j.must(os.RemoveAll(j.inputPath("project", dayName(night-retentionDays))))
	code := 0
	if night > 17 { // The bad row of that night stays a dead letter.
		code = 65
	}
	switch night {
	case 7:
		j.export(yesterday, "corrected", "")
		j.run(0, []string{yesterday, today}, "--update")
	case 9, 22: // a backfill, which is killed when the first of its days is finished
		first, second := dayName(night+40), dayName(night+41)
		j.export(first, "late", "")
		j.export(second, "late", "")
		j.runAndKill(second, today, first)
		if night == 22 { // The unfinished day is corrected, and a finished one expires.
			j.export(second, "corrected", "")
			delete(j.inputs, first)
			j.must(os.Remove(j.inputPath("project", first)))
		}
		j.run(code, []string{second}, "--update")
	case 12:
		j.edit()
		j.run(0, slices.Collect(maps.Keys(j.inputs)), "--update")
	case 14, 17:
		j.export(today, "first", `{"day":"`+today+`","n":"bad"}`+"\n")
		j.run(65, []string{today}, "--update")
	case 15:
		j.export(yesterday, "corrected", "")
		j.run(0, []string{yesterday, today}, "--update")
	case 18:
		j.run(65, []string{yesterday, today}, "--replay-dead")
	case 20: // an edit, which is killed after its first days
		j.edit()
		days := slices.Sorted(maps.Keys(j.inputs))
		j.runAndKill(days[len(days)-1], days[:len(days)-1]...)
		j.run(code, days[len(days)-1:], "--update")
	case 24: // The day with the bad row has expired.
		j.run(1, []string{today}, "--replay-dead")
	case 26:
		j.run(code, []string{yesterday, today}, "--redo-file", "exports/*/"+yesterday+"*")
	case 28:
		j.must(os.Remove(j.outputPath("project", "table", yesterday)))
		j.run(code, []string{yesterday, today}, "--update")
	default:
		j.run(code, []string{today}, "--update")
	}
	listed, err := j.newCommand("project", "dead", "list", "--data-dir", "../state").Output()
	j.must(err)
	want := 0
	for _, made := range j.made {
		want += strings.Count(made.input, "bad")
	}
	if got := len(regexp.MustCompile(`(?m)^[0-9a-f]+ .*check`).FindAll(listed, -1)); got != want {
		j.t.Fatalf("night %d leaves %d dead letters, want %d:\n%s", night, got, want, listed)
	}
}

func (j *nightlyJob) edit() {
	j.version++
	j.writeProject("project", j.version)
}

func (j *nightlyJob) writeProject(dir string, version int) {
	j.write(filepath.Join(j.root, dir, "p.yaml"), []byte(nightsPipeline))
	j.write(filepath.Join(j.root, dir, "code/score.pl"), fmt.Appendf(nil, nightsProgram, version))
	j.must(os.MkdirAll(filepath.Join(j.root, dir+"-control"), 0o700))
}

func (j *nightlyJob) export(day, edition, lastRow string) {
	var text strings.Builder
	for n := range rowsPerDay {
		fmt.Fprintf(&text, `{"day":%q,"n":%d,"edition":%q}`+"\n", day, n, edition)
	}
	j.inputs[day] = text.String() + lastRow
	j.writeInput("project", day, j.inputs[day])
}

func (j *nightlyJob) writeInput(dir, day, text string) {
	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, _ = w.Write([]byte(text)) // A buffer cannot fail.
	j.must(w.Close())
	j.write(j.inputPath(dir, day), compressed.Bytes())
}

func (j *nightlyJob) inputPath(dir, day string) string {
	return filepath.Join(j.root, dir, "exports/eu", day+".jsonl.gz")
}

func (j *nightlyJob) outputPath(dir, sink, day string) string {
	return filepath.Join(j.root, dir, sink, "eu", day+map[string]string{"text": ".jsonl", "table": ".parquet"}[sink])
}

func (j *nightlyJob) newCommand(dir string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(j.t.Context(), "weir", args...)
	cmd.Dir = filepath.Join(j.root, dir)
	cmd.Env = append(append(os.Environ(), j.env...), "CONTROL_TOKEN="+cmd.Dir+"-control", "XDG_CACHE_HOME="+filepath.Join(j.root, "cache"),
		clitest.ProcessTagEnv+"="+j.root)
	return cmd
}

func (j *nightlyJob) newRun(flags ...string) *exec.Cmd {
	return j.newCommand("project", slices.Concat(j.command, []string{"p.yaml", "--data-dir", "../state", "--timeout", "10m"}, flags)...)
}

// run runs the job, and checks that it has read exactly the given days.
func (j *nightlyJob) run(wantCode int, wantDays []string, flags ...string) {
	cmd := j.newRun(flags...)
	output, _ := cmd.CombinedOutput() // The exit code has the error.
	slices.Sort(wantDays)
	if code, days := cmd.ProcessState.ExitCode(), j.takeCalledDays(); code != wantCode || !slices.Equal(days, wantDays) {
		j.t.Fatalf("%v exits %d and reads %v, want %d and %v:\n%s", flags, code, days, wantCode, wantDays, output)
	}
	j.setMade(wantDays)
}

func (j *nightlyJob) setMade(days []string) {
	for _, day := range days {
		j.made[day] = madeOutput{j.inputs[day], j.version}
	}
}

func (j *nightlyJob) takeCalledDays() []string {
	path := filepath.Join(j.root, "project-control/calls")
	text, _ := os.ReadFile(path) // There may have been none.
	j.must(os.RemoveAll(path))
	return slices.Compact(slices.Sorted(strings.FieldsSeq(string(text))))
}

// runAndKill holds an update in the middle of one day. It kills the update once the outputs of the other days have appeared, and
// checks that the held day still has its earlier outputs, or none.
func (j *nightlyJob) runAndKill(heldDay string, otherDays ...string) {
	control, before := filepath.Join(j.root, "project-control"), j.outputVersions()
	j.write(filepath.Join(control, "hold-"+heldDay), nil)
	cmd := j.newRun("--update")
	j.must(cmd.Start())
	// The outputs of the days that already have some are withheld until the end of the next run.
	newDays := slices.DeleteFunc(slices.Clone(otherDays), func(day string) bool { return before[j.outputPath("project", "text", day)] != "" })
	isReady := func() bool {
		now, withheld := j.outputVersions(), glob.FindIn(j.root, "project/*/eu/.weir.*.withheld")
		_, err := os.Stat(filepath.Join(control, "held"))
		return err == nil && len(withheld) == 2*(len(otherDays)-len(newDays)) && !slices.ContainsFunc(newDays, func(day string) bool {
			text, table := j.outputPath("project", "text", day), j.outputPath("project", "table", day)
			return now[text] == before[text] || now[table] == before[table]
		})
	}
	for deadline := time.Now().Add(clitest.WaitTimeout); !isReady(); time.Sleep(5 * time.Millisecond) { // poll interval
		if time.Now().After(deadline) {
			j.t.Fatalf("the outputs of %v do not appear while day %s is held", otherDays, heldDay)
		}
	}
	j.must(cmd.Process.Kill())
	_ = cmd.Wait() // The process was killed.
	j.must(os.Remove(filepath.Join(control, "hold-"+heldDay)))
	j.must(clitest.AwaitTaggedExit(j.root, time.Minute))
	j.must(os.RemoveAll(filepath.Join(control, "held")))
	j.takeCalledDays()
	j.setMade(newDays)
	j.checkOutputs(0)
	j.setMade(otherDays)
}

// outputVersions returns the size and the modification time of each output, by path.
func (j *nightlyJob) outputVersions() map[string]string {
	versions := make(map[string]string)
	for _, sink := range []string{"text", "table"} {
		paths, _ := filepath.Glob(filepath.Join(j.root, "project", sink, "eu/[^.]*")) // The pattern is valid.
		for _, path := range paths {
			if info, err := os.Stat(path); err == nil {
				versions[path] = fmt.Sprint(info.Size(), info.ModTime())
			}
		}
	}
	return versions
}

func (j *nightlyJob) checkOutputs(night int) {
	versions := j.outputVersions()
	if len(versions) != 2*len(j.made) {
		j.t.Fatalf("night %d leaves %v, want two outputs for each of %v", night, slices.Sorted(maps.Keys(versions)), slices.Sorted(maps.Keys(j.made)))
	}
	for day, made := range j.made {
		var want []string
		for _, sink := range []string{"text", "table"} {
			path := j.outputPath("project", sink, day)
			if state := fmt.Sprint(versions[path], made); j.checked[path] != state {
				if j.checked[path] = state; want == nil {
					want = j.freshRows(day, made)
				}
				if got := j.readRows(path); !slices.Equal(got, want) {
					j.t.Fatalf("after night %d, %s has\n%s\nbut a fresh run writes\n%s", night, path, strings.Join(got, "\n"), strings.Join(want, "\n"))
				}
			}
		}
	}
}

// freshRows returns the result of a new project that has only one day, and a sink with a fixed name.
func (j *nightlyJob) freshRows(day string, made madeOutput) []string {
	j.must(os.RemoveAll(filepath.Join(j.root, "fresh")))
	j.writeProject("fresh", made.version)
	j.write(filepath.Join(j.root, "fresh/p.yaml"), []byte(strings.ReplaceAll(nightsPipeline, "/{input}", "")))
	j.writeInput("fresh", day, made.input)
	if output, err := j.newCommand("fresh", "run", "p.yaml", "--data-dir", "state", "--max-dead", "1").CombinedOutput(); err != nil {
		j.t.Fatalf("the fresh run has failed: %v\n%s", err, output)
	}
	return j.readRows(filepath.Join(j.root, "fresh/text.jsonl"))
}

func (j *nightlyJob) readRows(path string) []string {
	text, err := os.ReadFile(path)
	if filepath.Ext(path) == ".parquet" {
		j.write(filepath.Join(j.root, "read/p.yaml"), []byte("pipeline: read\ngraph: in -> out\nroles: {in: {tap: {file: '"+path+"'}}, out: {sink: stdout}}\n"))
		text, err = j.newCommand("read", "run", "p.yaml").Output()
	}
	j.must(err)
	return slices.Sorted(strings.FieldsSeq(string(text)))
}

func (j *nightlyJob) write(path string, content []byte) {
	j.must(os.MkdirAll(filepath.Dir(path), 0o700))
	j.must(os.WriteFile(path, content, 0o600))
}

func (j *nightlyJob) must(err error) {
	if err != nil {
		j.t.Helper()
		j.t.Fatal(err)
	}
}
