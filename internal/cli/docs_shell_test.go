package cli

import (
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/servertest"
)

// A snippet is an sh block of a page. If the next block has the language "output", that is what the snippet must print to stdout.
type snippet struct {
	script  string
	output  string        // empty if the page shows none
	timeMax time.Duration // the target for the time until its output is complete; 0 = none
}

func snippetsOf(text string) (snippets []snippet) {
	previous := ""
	for _, m := range fence.FindAllStringSubmatch(text, -1) {
		if m[1] == "sh" {
			snippets = append(snippets, snippet{script: m[2]})
		} else if m[1] == "output" && previous == "sh" {
			snippets[len(snippets)-1].output = m[2]
		}
		previous = m[1]
	}
	return snippets
}

// firstPages are the pages that a new user follows from top to bottom.
var firstPages = []string{"README.md", "docs/learn/tutorial.md"}

// readmeBlockTimeMax is how long a new user waits for the result of a block of the README.
const readmeBlockTimeMax = 30 * time.Second

// TestFirstPagesShell pastes the sh blocks of each of firstPages into one bash, and compares their output with the page's.
func TestFirstPagesShell(t *testing.T) {
	tier.In(t, tier.Gate, tier.Figures)
	sideBySide(t)
	all := pages(t)
	for _, name := range firstPages {
		snippets := snippetsOf(all[name])
		if len(snippets) == 0 {
			t.Fatalf("%s has no sh block", name)
		}
		if name == "README.md" {
			for i := range snippets {
				snippets[i].timeMax = readmeBlockTimeMax
			}
		}
		t.Run(name, func(t *testing.T) { pasteTogether(t, snippets) })
	}
}

// TestDocsShell runs the sh blocks of the other pages in a copy of the examples, and compares their output with the page's.
// Each recipe of the cookbook is pasted into one bash. Elsewhere each block has an sh of its own.
func TestDocsShell(t *testing.T) {
	tier.In(t, tier.E2E)
	sideBySide(t)
	for name, page := range pages(t) {
		switch {
		case slices.Contains(firstPages, name):
		case filepath.Base(name) == "cookbook.md":
			for _, recipe := range strings.Split(page, "\n## ") {
				if title, _, _ := strings.Cut(recipe, "\n"); len(snippetsOf(recipe)) > 0 {
					t.Run(name+"/"+title, func(t *testing.T) {
						pasteTogether(t, append(snippetsOf(recipe), snippet{script: "weir test *.yaml\n"}))
					})
				}
			}
		default:
			if len(snippetsOf(page)) > 0 {
				t.Run(name, func(t *testing.T) { pasteApart(t, snippetsOf(page)) })
			}
		}
	}
}

// pasteApart runs each snippet in a new shell, all in one directory.
func pasteApart(t *testing.T, snippets []snippet) {
	r := newReader(t, snippets)
	for _, s := range snippets {
		r.paste(t, "sh", "kill ${!-}", []snippet{s})
	}
}

// pasteTogether runs all snippets in one shell. They must end all processes that they start.
func pasteTogether(t *testing.T, snippets []snippet) {
	tier.Need(t, "bash")
	r := newReader(t, snippets)
	m := rand.Text()
	awaitAtEnd(t, m)
	r.env = append(r.env, markEnv+"="+m, "TMPDIR="+t.TempDir())
	r.paste(t, "bash", `[ $? = 0 ] || kill -9 $(jobs -pr)`, snippets)
}

// A reader has what the pages assume: a directory with the examples, the tools, a Postgres at $DATABASE_URL,
// a Redis at $REDIS_URL, a bucket $BUCKET, and a broker $BROKER with the topics orders and large-orders.
type reader struct {
	dir   string
	env   []string
	ports map[string]string // The free port that stands for each of docPorts.
}

func newReader(t *testing.T, snippets []snippet) reader {
	var all string
	for _, s := range snippets {
		all += s.script
	}
	needTools(t, all)
	sideBySide(t)
	r := reader{dir: t.TempDir(), ports: make(map[string]string), env: append(os.Environ(), "XDG_RUNTIME_DIR="+shortDir(t))}
	if err := os.CopyFS(filepath.Join(r.dir, "examples"), os.DirFS(filepath.Join(root, "examples"))); err != nil {
		t.Fatal(err)
	}
	if strings.Contains(all, "$DATABASE_URL") {
		tier.Need(t, "psql")
		r.env = append(r.env, "DATABASE_URL="+servertest.Postgres(t).URL())
	}
	if strings.Contains(all, "$REDIS_URL") {
		tier.Need(t, "redis-cli")
		r.env = append(r.env, "REDIS_URL="+servertest.Redis(t).URL())
	}
	if strings.Contains(all, "${BUCKET}") {
		r.env = append(append(r.env, servertest.MinIO(t, "docs").Env()...), "BUCKET=docs")
	}
	if strings.Contains(all, "$BROKER") {
		tier.Need(t, "kcat")
		broker := servertest.KafkaFake(t).Addr
		servertest.KafkaTopicNamed(t, []string{broker}, "orders")
		servertest.KafkaTopicNamed(t, []string{broker}, "large-orders")
		r.env = append(r.env, "BROKER="+broker)
	}
	return r
}

// docPorts are the ports that snippets may use.
var docPorts = regexp.MustCompile(`\b74[1-9][0-9]\b`)

// freePort returns the port that this reader uses in place of one of docPorts.
func (r reader) freePort(port string) string {
	if r.ports[port] == "" {
		_, r.ports[port], _ = strings.Cut(servertest.FreeAddr(), ":")
	}
	return r.ports[port]
}

// paste runs snippets in one shell. atExit ends the processes that a failed snippet leaves behind, and timeout those of one that hangs.
func (r reader) paste(t *testing.T, shell, atExit string, snippets []snippet) {
	t.Helper()
	outputs := t.TempDir()
	script := fmt.Sprintf("trap '%s 2>/dev/null || true' EXIT\n", atExit)
	for i, s := range snippets {
		script += fmt.Sprintf("{\n%s} >'%s/%d'\n", docPorts.ReplaceAllStringFunc(s.script, r.freePort), outputs, i)
	}
	cmd := exec.Command("timeout", "5m", shell, "-eu", "-c", script)
	cmd.Dir, cmd.Env = r.dir, r.env
	previousEnd := time.Now()
	stderr, failure := cmd.CombinedOutput()
	var last, lastOutput string
	for i, s := range snippets {
		path := filepath.Join(outputs, strconv.Itoa(i))
		got, err := os.ReadFile(path)
		if err != nil {
			break // the snippet before has failed
		}
		if info, err := os.Stat(path); err == nil && s.timeMax > 0 {
			tier.AtMost(t, fmt.Sprintf("the output of block %d", i+1), info.ModTime().Sub(previousEnd).Round(time.Millisecond), s.timeMax)
			previousEnd = info.ModTime()
		}
		last, lastOutput = s.script, string(got)
		if s.output != "" && !shows(s.output, string(got)) {
			t.Errorf("%s\nprints\n%s\nbut the page shows\n%s", s.script, got, s.output)
		}
	}
	if failure != nil {
		t.Errorf("%v\n%s\n%s%s", failure, last, lastOutput, stderr)
	}
}

// varying matches what a page shows as it was in one run, although chance decides it: the bars of a chart, which voter leads, and how
// many calls were in flight. Each pattern must also match the real output in that place. A space is written as \x20, so that it
// survives the widening of spaces in shows.
var varying = []*regexp.Regexp{
	regexp.MustCompile(`\x20[\x20▁-█▲─]*[▁-█▲─]`),
	regexp.MustCompile(`square\x20+(leads|votes)`),
	regexp.MustCompile(`leader:\x20worker-\d`),
	regexp.MustCompile(`\x20[0-4]\x20calls\x20repeated`),
}

// shows reports whether a page's output fits the real one. There, "..." stands for any text within a line, and columns may differ in width.
func shows(page, got string) bool {
	pattern := strings.ReplaceAll(regexp.QuoteMeta(page), `\.\.\.`, `.*`)
	for _, v := range varying {
		pattern = v.ReplaceAllLiteralString(pattern, v.String())
	}
	pattern = regexp.MustCompile(` +`).ReplaceAllString(pattern, ` +`)
	return regexp.MustCompile(`^` + pattern + `$`).MatchString(got)
}

func TestDocsOutputMatching(t *testing.T) {
	for _, c := range []struct {
		page, got string
		want      bool
	}{
		{"a  ... [1]\n", "a b c [1]\n", true},
		{"a ...\n", "a b\nc\n", false},
		{"a\n", "b\na\n", false},
		{"a.c\n", "abc\n", false},
		{"a\n", "", false},
		{"a, 2 calls repeated\n", "a, 5 calls repeated\n", false},
		{"new leader: worker-3\n", "new leader: worker-2\n", true},
		{"new leader: worker-3\n", "new leader: \n", false},
		{"a  ▁█ ▂\n", "a ▃▃\n", true},
		{"a  ▁█ ▂\n", "a\n", false},
	} {
		if got := shows(c.page, c.got); got != c.want {
			t.Errorf("shows(%q, %q) = %v", c.page, c.got, got)
		}
	}
}
