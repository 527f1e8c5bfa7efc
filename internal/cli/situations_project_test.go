package cli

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
)

// This file has the folder of an edited pipeline and its processes. It notes each step as a line of shell.

// A project is a folder with a pipeline file, its input, its output and its data directory.
type project struct {
	t      *testing.T
	binary string
	dir    string
	env    []string
	script strings.Builder
	mark   string // of all its processes
	starts int
}

func newProject(t *testing.T, binary string) *project {
	p := &project{t: t, dir: filepath.Join(t.TempDir(), "project"), mark: rand.Text()}
	sockets := shortDir(t)
	secret := fmt.Sprintf("%s=%x", secretEnv, sha256.Sum256([]byte(rand.Text())))
	p.env = append(os.Environ(), markEnv+"="+p.mark, "XDG_RUNTIME_DIR="+sockets, "TMPDIR="+sockets, secret)
	p.must(os.MkdirAll(p.path("in"), 0o700))
	p.note(`cd "$(mktemp -d)"; mkdir -p project/in; mkdir -m 700 run; export XDG_RUNTIME_DIR=$PWD/run; cd project`)
	p.use(binary)
	p.note(`export %s=$($weir cluster secret)`, secretEnv)
	return p
}

func (p *project) use(binary string) {
	p.binary = binary
	p.note("weir=%s", binary)
}

func (p *project) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

func (p *project) note(format string, args ...any) { fmt.Fprintf(&p.script, format+"\n", args...) }

func (p *project) path(name string) string { return filepath.Join(p.dir, name) }

// write replaces a file, unless it has that text.
func (p *project) write(name, text string) {
	if old, err := os.ReadFile(p.path(name)); err == nil && string(old) == text {
		return
	}
	p.note("cat >%s <<'END'\n%sEND", name, text)
	p.must(os.WriteFile(p.path(name), []byte(text), 0o600))
}

func (p *project) append(name, text string) {
	p.note("printf '%s' >>%s", strings.ReplaceAll(text, "\n", `\n`), name)
	f, err := os.OpenFile(p.path(name), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	p.must(err)
	_, err = f.WriteString(text)
	p.must(err)
	p.must(f.Close())
}

func (p *project) remove(name string) {
	p.note("rm -rf %s", name)
	p.must(os.RemoveAll(p.path(name)))
}

// move moves the folder. To another disk, that gives each file another inode.
func (p *project) move(toOtherDisk bool) {
	line := `mv "$PWD" "$PWD-moved"`
	if toOtherDisk {
		line = `cp -Rp "$PWD" "$PWD-moved"; rm -r "$PWD"`
	}
	p.note(`%s; cd "$PWD-moved"`, line)
	cmd := exec.Command("sh", "-ec", line)
	cmd.Dir = p.dir
	p.must(cmd.Run())
	p.dir += "-moved"
}

// A command is a process of weir.
type command struct {
	weirProcess
	log string // the path of its output
}

func (c *command) said() string {
	text, _ := os.ReadFile(c.log) // start has created it.
	return string(text)
}

func (p *project) start(words string) *command {
	p.note("$weir %s &", words)
	p.starts++
	c := &command{log: filepath.Join(filepath.Dir(p.dir), fmt.Sprint("said", p.starts))}
	log, err := os.Create(c.log)
	p.must(err)
	defer log.Close()
	c.ended = make(chan struct{})
	c.cmd = exec.Command(p.binary, strings.Fields(words)...)
	c.cmd.Dir = p.dir
	c.cmd.Env = p.env
	c.cmd.Stdout = log
	c.cmd.Stderr = log
	p.must(c.cmd.Start())
	go func() {
		_ = c.cmd.Wait() // The next line reads the exit code.
		c.code = c.cmd.ProcessState.ExitCode()
		close(c.ended)
	}()
	p.t.Cleanup(func() {
		if !c.hasEnded() {
			_ = c.cmd.Process.Kill() // It may have ended meanwhile.
			<-c.ended
			p.noteSaid(c)
		}
	})
	return c
}

// await waits until check returns nil, or the command ends.
func (p *project) await(c *command, check func() error) {
	p.t.Helper()
	for deadline := time.Now().Add(*faultPatience); ; {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			p.t.Fatalf("waited in vain: %v", err)
		}
		select {
		case <-c.ended:
			return
		case <-time.After(20 * time.Millisecond): // between two looks
		}
	}
}

func (p *project) wait(c *command) *command {
	p.t.Helper()
	select {
	case <-c.ended:
	case <-time.After(*faultPatience):
		p.t.Fatalf("%s does not end", c.cmd)
	}
	p.note("wait $! # %s", c.cmd.ProcessState)
	p.noteSaid(c)
	return c
}

func (p *project) noteSaid(c *command) {
	for _, line := range worthReporting.FindAllString(c.said(), 8) {
		p.note("#   %.600s", line)
	}
}

func (p *project) signal(c *command, sig syscall.Signal) {
	p.note("kill -%d $!", sig)
	_ = c.cmd.Process.Signal(sig) // It may have ended by itself.
}

// stored returns what the sinks of a design hold, by their targets.
func (p *project) stored(d design) map[string][]fact {
	all := make(map[string][]fact)
	for _, b := range d.branches {
		lines := p.fileLines(b)
		if b.isTable() {
			lines = p.tableLines(b)
		}
		for _, line := range lines {
			var f fact
			if err := json.Unmarshal(line, &f); err != nil {
				p.t.Fatalf("%s has the line %q: %v", b.target, line, err)
			}
			all[b.target] = append(all[b.target], f)
		}
	}
	return all
}

var csvRow = regexp.MustCompile(`(?m)^(\d+),(\d+),(\d+),(\d+)$`)

// fileLines returns lines of JSON, and leaves out a last line that is still being written.
func (p *project) fileLines(b branch) (lines [][]byte) {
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

func (p *project) tableLines(b branch) (lines [][]byte) {
	if _, err := os.Stat(p.path(b.target + ".db")); err != nil {
		return nil
	}
	db, err := sql.Open("sqlite", "file:"+p.path(b.target+".db")+"?_pragma=busy_timeout(60000)")
	p.must(err)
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
