//go:build browser

// The tests that drive a browser have a build tag, because chromedp takes long to compile. Their names begin with TestPage, by which
// .ci/tier selects them.

package cli

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"weir/internal/tier"
	"weir/node/api"
	"weir/node/servertest"
)

// browser is a tab of Debian's chromium.
type browser struct {
	t   *testing.T
	ctx context.Context
}

// open opens a page.
func open(t *testing.T, url string) browser {
	t.Helper()
	tier.Need(t, "chromium")
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath("chromium"), chromedp.WSURLReadTimeout(time.Minute))
	if os.Getuid() == 0 {
		options = append(options, chromedp.NoSandbox) // chromium has none for root
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewExecAllocator(ctx, options...)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	b := browser{t, ctx}
	b.do(chromedp.Navigate(url))
	return b
}

func (b browser) do(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	if err := chromedp.Do(b.ctx, steps...); err != nil {
		b.t.Fatal(err)
	}
}

// text evaluates an expression, or what its promise becomes.
func (b browser) text(expression string) string {
	b.t.Helper()
	text, err := chromedp.Run(b.ctx, chromedp.Evaluate[string](expression, chromedp.EvalAwaitPromise))
	if err != nil {
		b.t.Fatal(err)
	}
	return text
}

// until returns when an expression is true.
func (b browser) until(expression string) {
	b.t.Helper()
	if _, err := chromedp.Run(b.ctx, chromedp.Poll[bool](expression, chromedp.WithPollingTimeout(time.Minute))); err != nil {
		b.t.Fatalf("never true: %s: %v; the page says\n%s", expression, err, b.text("document.body.innerText"))
	}
}

// click clicks the first element of a selector whose text begins so, when there is one.
func (b browser) click(selector, text string) {
	b.t.Helper()
	b.until(fmt.Sprintf(`[...document.querySelectorAll(%q)].some((e) => e.innerText.startsWith(%q) && (e.click(), true))`, selector, text))
}

// shows returns when an element of a selector has a text.
func (b browser) shows(selector, text string) {
	b.t.Helper()
	b.until(fmt.Sprintf(`[...document.querySelectorAll(%q)].some((e) => e.innerText.includes(%q))`, selector, text))
}

func (b browser) useToken(token string) {
	b.t.Helper()
	b.until(`document.querySelector("#token") !== null`)
	b.text(fmt.Sprintf(`document.querySelector("#token").value = %q; document.querySelector("form").requestSubmit(); ""`, token))
}

// accessible has axe-core check the page, wide and narrow, light and dark. The page must fit the width.
func (b browser) accessible() {
	b.t.Helper()
	axe, err := os.ReadFile(filepath.Join(root, "node", "page", "testdata", "axe.min.js"))
	if err != nil {
		b.t.Fatal(err)
	}
	b.text(string(axe) + `; ""`)
	for _, width := range []int64{390, 1280} {
		for _, scheme := range []string{"dark", "light"} {
			b.do(chromedp.EmulateViewport(width, 800))
			media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}}
			if _, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, media); err != nil {
				b.t.Fatal(err)
			}
			b.until(`document.querySelector(".role, .lane") !== null && document.documentElement.scrollWidth <= innerWidth`)
			found := b.text(`axe.run().then((r) =>
				r.passes.length > 10 ? r.violations.map((v) => v.help + ": " + v.nodes[0].html).join("\n") : "nothing to check")`)
			if found != "" {
				b.t.Errorf("%d pixels wide and %s, axe finds %s", width, scheme, found)
			}
		}
	}
}

// With a token the page shows what jobs, letters, logs and records contain, and acts. It says when the quorum is lost.
func TestPageActs(t *testing.T) {
	tier.In(t, tier.E2E)
	c := newContract(t)
	c.ask("POST /v1/pipelines/p/jobs?id=bad&wait=1m", `"bad"`, 200, "failed")
	c.ask("POST /v1/pipelines/p/jobs?id=slow", `"slow"`, 202, "slow")
	c.ask("POST /v1/pipelines/p/jobs?id=large&wait=1m", `{"row":1234567890123456789}`, 200, "done")
	page := open(t, belowAPath(t, c.url))
	page.useToken("wrong")
	page.shows("[role=alert]", "the token is wrong")
	page.useToken(c.token)

	page.click("[aria-label='Cancel slow']", "Cancel")
	c.await("GET /v1/jobs/slow", `"state":"cancelled"`)
	page.click("[aria-label='Retry bad']", "Retry")
	c.await("GET /v1/jobs/bad", `"attempt":2`)
	page.click(".link", "bad")
	page.shows("pre", `"bad"`)
	page.click(".link", "large")
	page.shows("pre", `{"row":1234567890123456789}`)
	findJobs(c, page)
	page.shows(".totals .bad", "2") // the dead letters of both attempts
	page.click(".role", "clock")
	page.click("summary", "Records to out")
	page.shows("pre", "xxxxxxx")
	page.click(".role", "work")
	page.shows(".role", "2 dead letters")
	page.shows(".letters", "2 dead letters:")
	page.shows(".letters code", `"bad"`)
	page.click("summary", "Log")
	page.shows("pre", "n2 ")
	page.click("button", "Replay all")
	page.shows(".said", "dead letters replayed")
	page.click("button", "Pause")
	page.shows(".why", "it is paused")
	page.shows(".events", "is paused")
	page.accessible()
	page.click("button", "Resume")
	page.shows("header .state", "running")

	c.kill(c.nodes[1:]...)
	page.shows(".banner", "Data flows on")
	page.text(`window.confirm = () => true; ""`)
	page.click("[aria-label='Drain n1']", "Drain")
	page.shows(".said", "--force")
}

// findJobs submits more jobs than the page lists, and finds the older ones by their state and by their id.
func findJobs(c *contract, page browser) {
	c.t.Helper()
	for n := range 12 {
		c.ask(fmt.Sprintf("POST /v1/pipelines/p/jobs?id=new-%d&wait=1m", n), "1", 200, "done")
	}
	texts := func(selector, want string) {
		c.t.Helper()
		page.until(fmt.Sprintf(`[...document.querySelectorAll(%q)].map((e) => e.innerText).join() === %q`, selector, want))
	}
	search := func(id string) {
		page.text(fmt.Sprintf(`{ const e = document.querySelector(".jobs input"); e.value = %q; e.dispatchEvent(new Event("input")); "" }`, id))
	}
	const counts = "all 15,scheduled 0,accepted 0,running 0,done 13,failed 1,timed out 0,cancelled 1"
	texts("[aria-pressed]", counts)
	page.shows(".jobs", "10 of 15 jobs")
	search(" LARG")
	texts(".link", "large")
	search("<b>&state=done")
	page.shows(".jobs", "No job matches")
	search("")
	page.click("[aria-pressed]", "cancelled")
	texts(".link", "slow")
	texts("[aria-pressed]", counts)
	page.click("[aria-pressed]", "all")
	page.click("button", "Older")
	texts(".link", "new-1,new-0,bad,large,slow")
	page.click("button", "Newer")
	page.click("button", "Show more")
	page.shows(".jobs", "15 of 15 jobs")

	c.ask("POST /v1/pipelines/p/jobs/batch", `{"jobs":[{"id":"a","doc":1,"delay":"1h"},{"id":"b","doc":1,"delay":"1h"}]}`, 200, "scheduled")
	page.click("[aria-pressed]", "scheduled")
	page.click("[aria-label='Run a']", "Run")
	texts(".link", "b")
	page.text(`window.confirm = () => true; ""`)
	page.click("button", "Cancel all of p")
	page.shows(".said", "1 of 1 job cancelled")
	page.click("[aria-pressed]", "all")
}

// The page shows a schedule, starts a run, and shows how it went.
func TestPageRunsASchedule(t *testing.T) {
	tier.In(t, tier.E2E)
	h := newHand(t, `
pipeline: p
graph: accept -> answer
roles:
  accept: {tap: {jobs: {schedule: '0 3 29 2 *', zone: Europe/Berlin}}}
  answer: {sink: result}
`, "n=accept answer")
	node, addr := h.nodes[0], servertest.FreeAddr()
	node.flags = []string{"--http", addr}
	node.start()
	h.until("a reader", func(st api.Status) bool { return readerOf(st) != "" })
	page := open(t, "http://"+addr)
	page.shows(".schedule", "0 3 29 2 * Europe/Berlin")
	page.shows(".schedule", "Next run 20")
	page.useToken(node.weir("token", "create", "test", "--can", "submit"))
	page.click("button", "Run now")
	page.shows(".schedule tr", "done\ttriggered")
	page.shows(".schedule", "Last success")
	page.accessible()
}

// farBehind has a tap that needs minutes for its file.
const farBehind = `
pipeline: four
graph: in -> work -> out
roles:
  in:   {tap: {file: %q}, records: line}
  work: {exec: [cat], mode: line, nodes: 4, rate: 400/s}
  out:  {sink: {file: out.txt}}
`

// The page draws the graph of a running cluster with its totals and its lag, can be read by everybody, and shows that the leader was killed.
func TestPage(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	sideBySide(t)
	input := filepath.Join(t.TempDir(), "<img src=x>.txt")
	if err := os.WriteFile(input, []byte(strings.Repeat("fifteen letters\n", 1<<18)), 0o600); err != nil {
		t.Fatal(err)
	}
	r, _ := upWhile(t, fmt.Sprintf(farBehind, input))
	st := r.until("a leader other than the first node", func(st api.Status) bool {
		return allServed(st) && st.Leader != "" && st.Leader != "in-1" && len(st.Voters) == 3
	})
	page := open(t, r.addr)
	page.until(`[...document.querySelectorAll(".role b")].map((b) => b.innerText).join() === "in,work,out"`)
	page.until(`[...document.querySelectorAll(".rate")].filter((e) => parseInt(e.innerText) > 100).length === 2`)
	page.until(`/^Read\s+[1-9][\d,]* records\s+[\d.]+ [KM]iB\s+Written\s+[1-9][\d,]* records\s+[\d.]+ KiB/.test(document.querySelector(".totals").innerText)`)
	page.until(`/Calls of work\s+[1-9][\d,]*\s+\d+ repeated, 0 remembered/.test(document.querySelector(".totals").innerText)`)
	page.shows(".lags", "% done with 4 MiB")
	page.until(`document.querySelector(".lags progress") && !document.querySelector("header .behind")`)
	page.click(".role", "in")
	page.shows("[aria-label=Partitions]", "<img src=x>.txt")

	page.accessible()

	killed := time.Now()
	for _, n := range st.Nodes {
		if n.Leader {
			if err := syscall.Kill(n.PID, syscall.SIGKILL); err != nil {
				t.Fatal(err)
			}
		}
	}
	page.until(`document.querySelector("tr.suspect, tr.dead")?.innerText.startsWith("` + st.Leader + `")`)
	tier.AtMost(t, "a killed leader is on the page after", time.Since(killed), 10*time.Second)
	page.shows(".banner", "Node "+st.Leader+" is dead.")
	page.until(`/ leads in term /.test(document.querySelector(".top").innerText) && !document.querySelector(".top").innerText.includes("` + st.Leader + `")`)
}

// A page that is open while its node restarts goes on by itself.
func TestPageOutlivesItsNode(t *testing.T) {
	tier.In(t, tier.E2E)
	sideBySide(t)
	dir, addr := t.TempDir(), servertest.FreeAddr()
	if err := os.WriteFile(filepath.Join(dir, "p.yaml"), []byte("pipeline: p\ngraph: in -> out\n"+
		"roles: {in: {tap: {generate: {rate: 50, size: 10}}, records: line}, out: {sink: {discard: true}}}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	env := append(os.Environ(), "XDG_RUNTIME_DIR="+shortDir(t))
	start := func() (end func()) {
		node := exec.Command("weir", "start", "--file", "p.yaml", "--role", "in", "--role", "out", "--listen", "127.0.0.1:0", "--http", addr)
		node.Dir, node.Env = dir, env
		if err := node.Start(); err != nil {
			t.Fatal(err)
		}
		return func() {
			_ = node.Process.Kill() // it may have ended
			_ = node.Wait()
		}
	}
	end := start()
	defer func() { end() }()
	(&running{t: t, addr: "http://" + addr}).until("the pipeline runs", allServed)
	page := open(t, "http://"+addr)
	const flows = `parseInt(document.querySelector(".rate")?.innerText) > 10 && !document.querySelector(".banner")`
	page.until(flows)
	end()
	page.until(`document.querySelector(".banner")?.innerText.startsWith("This node does not answer")`)
	end = start()
	page.until(flows)
}
