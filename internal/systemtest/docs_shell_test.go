package systemtest

import (
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"weir/internal/cli/clitest"
	"weir/internal/servertest"
	"weir/internal/servertest/kafkatest"
	"weir/internal/servertest/miniotest"
	"weir/internal/tier"
)

// A snippet is an sh code block in the documentation. If the next block has the language "output", the snippet must
// print that to stdout.
type snippet struct {
	script  string
	output  string        // empty if the page shows no output
	maxTime time.Duration // target for the time until the output is complete; 0 if there is none
}

func parseSnippets(text string) (snippets []snippet) {
	previous := ""
	for _, m := range codeBlockPattern.FindAllStringSubmatch(text, -1) {
		if m[1] == "sh" {
			snippets = append(snippets, snippet{script: m[2]})
		} else if m[1] == "output" && previous == "sh" {
			snippets[len(snippets)-1].output = m[2]
		}
		previous = m[1]
	}
	return snippets
}

// isIntroPage reports whether a new user follows the page from top to bottom. The directory is left open, since the
// previous release's manual may have another.
func isIntroPage(name string) bool {
	return name == "README.md" || filepath.Base(name) == "tutorial.md"
}

// maxReadmeBlockTime is the longest that a new user should wait for the output of one sh block of the README.
const maxReadmeBlockTime = 30 * time.Second

// killJobsCommands maps each shell that the README supports to a command that kills the shell's background jobs.
var killJobsCommands = map[string]string{
	"bash": `kill -9 $(jobs -pr)`,
	"zsh":  `kill -9 ${${jobstates##*:}%=*}`,
}

// TestIntroPagesShell runs all sh blocks of the README and of the tutorial in one bash each, and compares their output with the page.
// It runs those of the README in zsh too.
func TestIntroPagesShell(t *testing.T) {
	tier.In(t, tier.Gate, tier.Figures)
	parallelUnlessMeasuring(t)
	all := readDocPages(t)
	for _, name := range []string{"README.md", "docs/start/tutorial.md"} {
		snippets := parseSnippets(all[name])
		if len(snippets) == 0 {
			t.Fatalf("%s has no sh block", name)
		}
		if name == "README.md" {
			for i := range snippets {
				snippets[i].maxTime = maxReadmeBlockTime
			}
			t.Run(name+" in zsh", func(t *testing.T) { runInOneShell(t, repoRoot, "zsh", snippets) })
		}
		t.Run(name, func(t *testing.T) { runInOneShell(t, repoRoot, "bash", snippets) })
	}
}

func TestGosrcReadmeShowsItsPipelineFile(t *testing.T) {
	file, fileErr := os.ReadFile(filepath.Join(repoRoot, "examples/gosrc/top.yaml"))
	page, pageErr := os.ReadFile(filepath.Join(repoRoot, "examples/gosrc/README.md"))
	if err := errors.Join(fileErr, pageErr); err != nil {
		t.Fatal(err)
	}
	_, settings, found := strings.Cut(string(file), "\npipeline:")
	if !found || !strings.Contains(string(page), "pipeline:"+settings+"```") {
		t.Errorf("the example's README does not show the settings of top.yaml:%s", settings)
	}
}

// TestReadmeEndsWithoutNodes runs the README's blocks with a weir that always fails. As in an interactive shell, the
// commands after a failed one still run. No loop may wait forever, and the user must see the nodes' error.
func TestReadmeEndsWithoutNodes(t *testing.T) {
	tier.In(t, tier.Gate)
	parallelUnlessMeasuring(t)
	script := "weir() { echo \"weir $1 has failed\" >&2; return 1; }\n"
	for _, s := range parseSnippets(readDocPages(t)["README.md"]) {
		script += s.script
	}
	for shell := range killJobsCommands {
		t.Run(shell, func(t *testing.T) {
			tier.Need(t, shell, "timeout")
			parallelUnlessMeasuring(t)
			cmd := exec.Command("timeout", "2m", shell, "-c", script+"echo the end")
			cmd.Env = append(os.Environ(), "TMPDIR="+t.TempDir())
			out, err := cmd.Output()
			if err != nil || !strings.Contains(string(out), "weir start has failed") || !strings.HasSuffix(string(out), "the end\n") {
				t.Errorf("the blocks must show the error of the nodes, and end: %v\n%s", err, out)
			}
		})
	}
}

// TestDocsShell runs the sh blocks of the other pages in a copy of the examples, and compares their output with the
// page. Each cookbook recipe runs in one bash. Elsewhere, each block gets its own sh.
func TestDocsShell(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelUnlessMeasuring(t)
	for name, snippets := range groupSnippets(readDocPages(t)) {
		if !isIntroPage(name) {
			t.Run(name, func(t *testing.T) { runSnippetGroup(t, repoRoot, name, snippets) })
		}
	}
}

const cookbookFile = "cookbook.md"

// groupSnippets returns the snippets that share a directory: those of one page, or of one recipe of the cookbook.
func groupSnippets(pages map[string]string) map[string][]snippet {
	groups := make(map[string][]snippet)
	for name, page := range pages {
		if filepath.Base(name) != cookbookFile {
			groups[name] = parseSnippets(page)
			continue
		}
		for _, recipe := range strings.Split(page, "\n## ") {
			title, _, _ := strings.Cut(recipe, "\n")
			groups[name+"/"+title] = parseSnippets(recipe)
		}
	}
	maps.DeleteFunc(groups, func(_ string, snippets []snippet) bool { return len(snippets) == 0 })
	return groups
}

// runSnippetGroup runs a group of groupSnippets, with the examples of the checkout at root.
func runSnippetGroup(t *testing.T, root, name string, snippets []snippet) {
	switch {
	case isIntroPage(name):
		runInOneShell(t, root, "bash", snippets)
	case strings.Contains(name, cookbookFile+"/"):
		runInOneShell(t, root, "bash", append(snippets, snippet{script: "weir test *.yaml\n"}))
	default:
		runInSeparateShells(t, root, snippets)
	}
}

// runInSeparateShells runs each snippet in a new shell, all in the same directory.
func runInSeparateShells(t *testing.T, root string, snippets []snippet) {
	env := newDocsEnv(t, root, snippets)
	for _, s := range snippets {
		env.runSnippets(t, "sh", "kill ${!-}", []snippet{s})
	}
}

// runInOneShell runs all snippets in one shell. They must stop every process that they start.
func runInOneShell(t *testing.T, root, shell string, snippets []snippet) {
	tier.Need(t, shell)
	env := newDocsEnv(t, root, snippets)
	tag := rand.Text()
	awaitTaggedOnCleanup(t, tag)
	env.env = append(env.env, clitest.ProcessTagEnv+"="+tag, "TMPDIR="+t.TempDir())
	env.runSnippets(t, shell, "[ $? = 0 ] || "+killJobsCommands[shell], snippets)
}

// A docsEnv provides what the documentation assumes that its reader has: a directory with the examples, the tools, a
// Postgres at $DATABASE_URL, a Redis at $REDIS_URL, a bucket $BUCKET, and a broker $BROKER with the topics orders and
// large-orders.
type docsEnv struct {
	dir   string
	env   []string
	ports map[string]string // maps each port of docPorts to a free one
}

func newDocsEnv(t *testing.T, root string, snippets []snippet) docsEnv {
	var all string
	for _, s := range snippets {
		all += s.script
	}
	needTools(t, all)
	parallelWithNodes(t, nodesInScript(all))
	e := docsEnv{dir: t.TempDir(), ports: make(map[string]string), env: append(os.Environ(), "XDG_RUNTIME_DIR="+clitest.ShortTempDir(t))}
	if err := os.CopyFS(filepath.Join(e.dir, "examples"), os.DirFS(filepath.Join(root, "examples"))); err != nil {
		t.Fatal(err)
	}
	if strings.Contains(all, "import weir_sdk") {
		sdk, err := filepath.Abs(filepath.Join(root, "sdk", "python"))
		if err != nil {
			t.Fatal(err)
		}
		e.env = append(e.env, "PYTHONPATH="+sdk, "PYTHONDONTWRITEBYTECODE=1")
	}
	if strings.Contains(all, "\nsqlite3 ") {
		tier.Need(t, "sqlite3")
	}
	if strings.Contains(all, "$DATABASE_URL") {
		tier.Need(t, "psql")
		e.env = append(e.env, "DATABASE_URL="+servertest.Postgres(t).URL())
	}
	if strings.Contains(all, "$REDIS_URL") {
		tier.Need(t, "redis-cli")
		e.env = append(e.env, "REDIS_URL="+servertest.Redis(t).URL())
	}
	if strings.Contains(all, "${BUCKET}") {
		e.env = append(append(e.env, miniotest.Start(t, "docs").Env()...), "BUCKET=docs")
	}
	if strings.Contains(all, "$BROKER") {
		tier.Need(t, "kcat")
		broker := servertest.KafkaFake(t).Addr
		kafkatest.CreateTopic(t, []string{broker}, "orders")
		kafkatest.CreateTopic(t, []string{broker}, "large-orders")
		e.env = append(e.env, "BROKER="+broker)
	}
	return e
}

// docPorts matches the ports that snippets may use.
var docPorts = regexp.MustCompile(`\b74[1-9][0-9]\b`)

// freePort returns the free port that replaces a port of docPorts in this environment.
func (e docsEnv) freePort(port string) string {
	if e.ports[port] == "" {
		_, e.ports[port], _ = strings.Cut(servertest.FreeAddr(), ":")
	}
	return e.ports[port]
}

// runSnippets runs snippets in one shell. The command atExit stops the processes that a failed snippet leaves behind,
// and timeout(1) stops those of a snippet that hangs.
func (e docsEnv) runSnippets(t *testing.T, shell, atExit string, snippets []snippet) {
	t.Helper()
	outputs := t.TempDir()
	script := fmt.Sprintf("trap '%s 2>/dev/null || true' EXIT\n", atExit)
	for i, s := range snippets {
		script += fmt.Sprintf("{\n%s} >'%s/%d'\n", docPorts.ReplaceAllStringFunc(s.script, e.freePort), outputs, i)
	}
	cmd := exec.Command("timeout", "5m", shell, "-eu", "-c", script)
	cmd.Dir, cmd.Env = e.dir, e.env
	previousEnd := time.Now()
	stderr, failure := cmd.CombinedOutput()
	var last, lastOutput string
	for i, s := range snippets {
		path := filepath.Join(outputs, strconv.Itoa(i))
		got, err := os.ReadFile(path)
		if err != nil {
			break // The previous snippet has failed.
		}
		if info, err := os.Stat(path); err == nil && s.maxTime > 0 {
			tier.AtMost(t, fmt.Sprintf("the output of block %d", i+1), info.ModTime().Sub(previousEnd).Round(time.Millisecond), s.maxTime)
			previousEnd = info.ModTime()
		}
		last, lastOutput = s.script, string(got)
		if s.output != "" && !outputMatches(s.output, string(got)) {
			t.Errorf("%s\nprints\n%s\nbut the page shows\n%s", s.script, got, s.output)
		}
	}
	if failure != nil {
		t.Errorf("%v\n%s\n%s%s", failure, last, lastOutput, stderr)
	}
}

// varyingOutputs matches the parts of a page's sample output that differ from run to run: the bars of a chart, which
// voter leads, and how many calls were in flight. Where a pattern matches the page, it must also match the real output.
// Spaces are written as \x20, because outputMatches lets a literal space match any number of spaces.
var varyingOutputs = []*regexp.Regexp{
	regexp.MustCompile(`\x20[\x20▁-█▲─]*[▁-█▲─]`),
	regexp.MustCompile(`square-\d+`),
	regexp.MustCompile(`\x20[0-4]\x20calls\x20repeated`),
}

// outputMatches reports whether got matches the output that a page shows. In page, "..." matches any text within a
// line, and column widths may differ.
func outputMatches(page, got string) bool {
	pattern := strings.ReplaceAll(regexp.QuoteMeta(page), `\.\.\.`, `.*`)
	for _, v := range varyingOutputs {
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
		{"square-7413 leads\n", "square-20002 leads\n", true},
		{"square-7413 leads\n", " leads\n", false},
		{"a  ▁█ ▂\n", "a ▃▃\n", true},
		{"a  ▁█ ▂\n", "a\n", false},
	} {
		if got := outputMatches(c.page, c.got); got != c.want {
			t.Errorf("shows(%q, %q) = %v", c.page, c.got, got)
		}
	}
}
