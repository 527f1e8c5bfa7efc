package systemtest

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"database/sql"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/internal/cli/clitest"
)

// This file manages the directory and the processes of a scenario of TestSituations. It logs each step as a line
// of shell, so that a failure can be reproduced by hand.

// A projectDir is a directory with a pipeline file, its input, its output and its data directory.
type projectDir struct {
	t      *testing.T
	binary string
	dir    string
	env    []string
	script strings.Builder
	tag    string // identifies all processes of the project; see clitest.TaggedProcesses
	starts int
}

func newProjectDir(t *testing.T, binary string) *projectDir {
	p := &projectDir{t: t, dir: filepath.Join(t.TempDir(), "project"), tag: rand.Text()}
	sockets := clitest.ShortTempDir(t)
	secret := fmt.Sprintf("%s=%x", secretEnv, sha256.Sum256([]byte(rand.Text())))
	p.env = append(os.Environ(), clitest.ProcessTagEnv+"="+p.tag, "XDG_RUNTIME_DIR="+sockets, "TMPDIR="+sockets, secret)
	p.must(os.MkdirAll(p.path("in"), 0o700))
	p.logStep(`cd "$(mktemp -d)"; mkdir -p project/in; mkdir -m 700 run; export XDG_RUNTIME_DIR=$PWD/run; cd project`)
	p.useBinary(binary)
	p.logStep(`export %s=$($weir cluster secret)`, secretEnv)
	return p
}

func (p *projectDir) useBinary(binary string) {
	p.binary = binary
	p.logStep("weir=%s", binary)
}

func (p *projectDir) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

func (p *projectDir) logStep(format string, args ...any) {
	fmt.Fprintf(&p.script, format+"\n", args...)
}

func (p *projectDir) path(name string) string { return filepath.Join(p.dir, name) }

// write replaces a file, unless it already has that text.
func (p *projectDir) write(name, text string) {
	if old, err := os.ReadFile(p.path(name)); err == nil && string(old) == text {
		return
	}
	p.logStep("cat >%s <<'END'\n%sEND", name, text)
	p.must(os.WriteFile(p.path(name), []byte(text), 0o600))
}

func (p *projectDir) append(name, text string) {
	p.logStep("printf '%s' >>%s", strings.ReplaceAll(text, "\n", `\n`), name)
	f, err := os.OpenFile(p.path(name), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	p.must(err)
	_, err = f.WriteString(text)
	p.must(err)
	p.must(f.Close())
}

func (p *projectDir) remove(name string) {
	p.logStep("rm -rf %s", name)
	p.must(os.RemoveAll(p.path(name)))
}

// move renames the directory. With toOtherDisk it copies the files instead, which gives each a new inode.
func (p *projectDir) move(toOtherDisk bool) {
	line := `mv "$PWD" "$PWD-moved"`
	if toOtherDisk {
		line = `cp -Rp "$PWD" "$PWD-moved"; rm -r "$PWD"`
	}
	p.shell(`%s; cd "$PWD-moved"`, line)
	p.dir += "-moved"
}

// shell runs a shell command in the directory, and returns its stdout.
func (p *projectDir) shell(format string, args ...any) string {
	p.t.Helper()
	p.logStep(format, args...)
	cmd := exec.Command("sh", "-ec", fmt.Sprintf(format, args...))
	cmd.Dir = p.dir
	out, err := cmd.Output()
	p.must(err)
	return string(out)
}

// A loggedProcess is a weir process whose output goes to a file.
type loggedProcess struct {
	weirProcess
	logPath string // the path of its output
}

func (c *loggedProcess) output() string {
	text, _ := os.ReadFile(c.logPath) // start has created the file.
	return string(text)
}

// start starts weir. A shell interprets args, so they may include redirections.
func (p *projectDir) start(args string) *loggedProcess {
	p.logStep("$weir %s &", args)
	p.starts++
	c := &loggedProcess{logPath: filepath.Join(filepath.Dir(p.dir), fmt.Sprint("said", p.starts))}
	log, err := os.Create(c.logPath)
	p.must(err)
	defer log.Close()
	c.exited = make(chan struct{})
	c.cmd = exec.Command("sh", "-c", `exec "$0" `+args, p.binary)
	c.cmd.Dir = p.dir
	c.cmd.Env = p.env
	c.cmd.Stdout = log
	c.cmd.Stderr = log
	p.must(c.cmd.Start())
	go func() {
		_ = c.cmd.Wait() // The next line reads the exit code.
		c.code = c.cmd.ProcessState.ExitCode()
		close(c.exited)
	}()
	p.t.Cleanup(func() {
		if !c.hasExited() {
			_ = c.cmd.Process.Kill() // The process may have exited already.
			<-c.exited
			p.logOutput(c)
		}
	})
	return c
}

// await waits until check returns nil or c exits.
func (p *projectDir) await(c *loggedProcess, check func() error) {
	p.t.Helper()
	for deadline := time.Now().Add(*faultWaitTimeout); ; {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			p.t.Fatalf("waited in vain: %v", err)
		}
		select {
		case <-c.exited:
			return
		case <-time.After(20 * time.Millisecond): // poll interval
		}
	}
}

func (p *projectDir) wait(c *loggedProcess) *loggedProcess {
	p.t.Helper()
	select {
	case <-c.exited:
	case <-time.After(*faultWaitTimeout):
		p.t.Fatalf("%s does not end", c.cmd)
	}
	p.logStep("wait $! # %s", c.cmd.ProcessState)
	p.logOutput(c)
	return c
}

func (p *projectDir) logOutput(c *loggedProcess) {
	for _, line := range notableEditOutput.FindAllString(c.output(), 8) {
		p.logStep("#   %.600s", line)
	}
}

func (p *projectDir) signal(c *loggedProcess, sig syscall.Signal) {
	p.logStep("kill -%d $!", sig)
	_ = c.cmd.Process.Signal(sig) // The process may have exited already.
}

// readSinks returns the contents of d's sinks, keyed by target.
func (p *projectDir) readSinks(d pipelineDesign) map[string][]dataRow {
	all := make(map[string][]dataRow)
	for _, b := range d.branches {
		lines := p.fileLines(b)
		if b.isTable() {
			lines = p.tableLines(b)
		}
		for _, line := range lines {
			var f dataRow
			if err := json.Unmarshal(line, &f); err != nil {
				p.t.Fatalf("%s has the line %q: %v", b.target, line, err)
			}
			all[b.target] = append(all[b.target], f)
		}
	}
	return all
}

var csvRow = regexp.MustCompile(`(?m)^(\d+),(\d+),(\d+),(\d+)$`)

// fileLines returns the output files of b as JSON lines. It omits a final line that is still being written.
func (p *projectDir) fileLines(b sinkBranch) (lines [][]byte) {
	partitions, err := filepath.Glob(p.path(b.target + "/*.jsonl"))
	p.must(err)
	for _, name := range append(partitions, p.path(b.target+".jsonl")) {
		text, err := os.ReadFile(name)
		if !os.IsNotExist(err) {
			p.must(err)
		}
		text = text[:bytes.LastIndexByte(text, '\n')+1]
		if rows, isCSV := bytes.CutPrefix(text, []byte(csvHeader+"\n")); isCSV {
			text = csvRow.ReplaceAll(bytes.ReplaceAll(rows, []byte(",\n"), []byte(",0\n")), []byte(`{"n":$1,"k":$2,"v":$3,"by":$4}`))
		}
		lines = slices.AppendSeq(lines, bytes.Lines(text))
	}
	return lines
}

func (p *projectDir) openDatabase(b sinkBranch) *sql.DB {
	db, err := sql.Open("sqlite", "file:"+p.path(b.target+".db")+"?_pragma=busy_timeout(60000)")
	p.must(err)
	return db
}

func (p *projectDir) emptyTable(b sinkBranch) {
	if len(p.tableLines(b)) == 0 { // The table may not exist yet.
		return
	}
	p.logStep("sqlite3 %s.db 'DELETE FROM t'", b.target)
	db := p.openDatabase(b)
	defer db.Close()
	_, err := db.Exec("DELETE FROM t")
	p.must(err)
}

func (p *projectDir) tableLines(b sinkBranch) (lines [][]byte) {
	if _, err := os.Stat(p.path(b.target + ".db")); err != nil {
		return nil
	}
	db := p.openDatabase(b)
	defer db.Close()
	var tables int
	p.must(db.QueryRow("SELECT count(*) FROM sqlite_master WHERE name = 't'").Scan(&tables))
	if tables == 0 {
		return nil
	}
	rows, err := db.Query("SELECT body FROM t")
	p.must(err)
	for rows.Next() {
		var body []byte
		p.must(rows.Scan(&body))
		lines = append(lines, body)
	}
	p.must(rows.Err())
	return lines
}
