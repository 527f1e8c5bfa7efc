//go:build browser

// The tests that drive a browser have a build tag, because chromedp is slow to compile. Their names begin with
// TestPage, which is how .ci/tier selects them.

package systemtest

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

	"weir/internal/cli/clitest"
	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/node/api"
)

// A browserTab is a tab of Debian's chromium, with which a test operates a node's status page.
type browserTab struct {
	t   *testing.T
	ctx context.Context
}

// openPage starts a browser and loads url.
func openPage(t *testing.T, url string, more ...chromedp.ExecAllocatorOption) browserTab {
	t.Helper()
	tier.Need(t, "chromium")
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath("chromium"), chromedp.WSURLReadTimeout(time.Minute))
	if os.Getuid() == 0 {
		options = append(options, chromedp.NoSandbox) // Chromium's sandbox does not work for root.
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewExecAllocator(ctx, append(options, more...)...)
	t.Cleanup(cancel)
	return browserTab{t, ctx}.openTab(url)
}

// openTab loads url in another window of the same browser.
func (b browserTab) openTab(url string) browserTab {
	b.t.Helper()
	ctx, cancel := chromedp.NewContext(b.ctx)
	b.t.Cleanup(cancel)
	tab := browserTab{b.t, ctx}
	tab.do(chromedp.Navigate(url))
	return tab
}

func (b browserTab) do(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	if err := chromedp.Do(b.ctx, steps...); err != nil {
		b.t.Fatal(err)
	}
}

// evaluate returns the string value of a JavaScript expression, after awaiting it if it is a promise.
func (b browserTab) evaluate(expression string) string {
	b.t.Helper()
	text, err := chromedp.Run(b.ctx, chromedp.Evaluate[string](expression, chromedp.EvalAwaitPromise))
	if err != nil {
		b.t.Fatal(err)
	}
	return text
}

// waitUntil waits until a JavaScript expression is true.
func (b browserTab) waitUntil(expression string) {
	b.t.Helper()
	if _, err := chromedp.Run(b.ctx, chromedp.Poll[bool](expression, chromedp.WithPollingTimeout(time.Minute))); err != nil {
		b.t.Fatalf("never true: %s: %v; the page says\n%s", expression, err, b.evaluate("document.body.innerText"))
	}
}

// click waits for an element that matches selector and whose text begins with text, and clicks the first one.
func (b browserTab) click(selector, text string) {
	b.t.Helper()
	b.waitUntil(fmt.Sprintf(`[...document.querySelectorAll(%q)].some((e) => e.innerText.startsWith(%q) && (e.click(), true))`, selector, text))
}

// waitForText waits until an element that matches selector contains text.
func (b browserTab) waitForText(selector, text string) {
	b.t.Helper()
	b.waitUntil(fmt.Sprintf(`[...document.querySelectorAll(%q)].some((e) => e.innerText.includes(%q))`, selector, text))
}

func (b browserTab) useToken(token string) {
	b.t.Helper()
	b.waitUntil(`document.querySelector("#token") !== null`)
	b.evaluate(fmt.Sprintf(`document.querySelector("#token").value = %q; document.querySelector("form").requestSubmit(); ""`, token))
}

// checkAccessibility runs axe-core on the page in wide and narrow layouts and in light and dark mode. Neither the page
// nor a text in it may overflow horizontally. With -artifacts, go test keeps a screenshot of each layout.
func (b browserTab) checkAccessibility() {
	b.t.Helper()
	axe, err := os.ReadFile(filepath.Join(repoRoot, "internal", "page", "testdata", "axe.min.js"))
	if err != nil {
		b.t.Fatal(err)
	}
	b.evaluate(string(axe) + `; ""`)
	for _, width := range []int64{390, 1280} {
		for _, scheme := range []string{"dark", "light"} {
			b.do(chromedp.EmulateViewport(width, 800))
			media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}}
			if _, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, media); err != nil {
				b.t.Fatal(err)
			}
			b.waitUntil(`document.querySelector(".role, .lane") !== null && document.documentElement.scrollWidth <= innerWidth`)
			b.waitUntil(`[...document.querySelectorAll("pre")].every((e) => e.scrollWidth <= innerWidth)`)
			b.saveScreenshot(fmt.Sprintf("%d-%s.png", width, scheme))
			found := b.evaluate(`axe.run().then((r) =>
				r.passes.length > 10 ? r.violations.map((v) => v.help + ": " + v.nodes[0].html).join("\n") : "nothing to check")`)
			if found != "" {
				b.t.Errorf("%d pixels wide and %s, axe finds %s", width, scheme, found)
			}
		}
	}
}

func (b browserTab) saveScreenshot(name string) {
	b.t.Helper()
	image, err := chromedp.Run(b.ctx, chromedp.FullScreenshot(100)) // 100 selects PNG
	if err == nil {
		err = os.WriteFile(filepath.Join(b.t.ArtifactDir(), name), image, 0o600)
	}
	if err != nil {
		b.t.Fatal(err)
	}
}

// TestPageActionsWithToken checks that, with a token, the page shows the contents of jobs, dead letters, logs and
// records, and that its buttons work. The page must also report a lost quorum.
func TestPageActionsWithToken(t *testing.T) {
	tier.In(t, tier.E2E)
	c := newContractClient(t)
	c.expect("POST /v1/pipelines/p/jobs?id=bad&wait=1m", `"bad"`, 200, "failed")
	c.expect("POST /v1/pipelines/p/jobs?id=slow", `"slow"`, 202, "slow")
	c.expect("POST /v1/pipelines/p/jobs?id=large&wait=1m", `{"row":1234567890123456789}`, 200, "done")
	page := openPage(t, startPrefixProxy(t, c.url))
	page.useToken("wrong")
	page.waitForText("[role=alert]", "the token is wrong")
	page.useToken(c.token)

	page.click("[aria-label='Cancel slow']", "Cancel")
	c.pollFor("GET /v1/jobs/slow", `"state":"cancelled"`)
	page.click("[aria-label='Retry bad']", "Retry")
	c.pollFor("GET /v1/jobs/bad", `"attempt":2`)
	page.click(".link", "bad")
	page.waitForText("pre", `"bad"`)
	page.click(".link", "large")
	page.waitForText("pre", `{"row":1234567890123456789}`)
	page.click(".link", "large") // An open job would hold the list still.
	checkJobSearch(c, page)
	page.waitForText(".totals .bad", "2") // the dead letters of both attempts
	page.click(".role", "clock")
	page.click("summary", "Records to out")
	page.waitForText("pre", "xxxxxxx")
	page.click(".role", "work")
	page.waitForText(".role", "2 dead letters")
	page.waitForText(".letters", "2 dead letters with this error")
	page.waitForText(".record", `"bad"`)
	page.click("summary", "Log")
	page.waitForText("pre", "n2 ")
	page.click("button", "Pause")
	page.waitForText(".why", "it is paused")
	page.waitForText(".events", "is paused")
	page.checkAccessibility()
	page.click("button", "Resume")
	page.waitForText("header .state", "running")

	c.kill(c.nodes[1:]...)
	page.waitForText(".banner", "with a standby pause")
	page.waitUntil(`!document.querySelector("[aria-label=Nodes]").innerText.includes("leader")`)
	page.evaluate(`window.confirm = () => true; ""`)
	page.click("[aria-label='Drain n1']", "Drain")
	page.waitForResult("--force")
}

// checkJobSearch submits more jobs than the page lists, and finds the older ones by state and by ID.
func checkJobSearch(c *contractClient, page browserTab) {
	c.t.Helper()
	for n := range 12 {
		c.expect(fmt.Sprintf("POST /v1/pipelines/p/jobs?id=new-%d&wait=1m", n), "1", 200, "done")
	}
	texts := func(selector, want string) {
		c.t.Helper()
		page.waitUntil(fmt.Sprintf(`[...document.querySelectorAll(%q)].map((e) => e.innerText).join() === %q`, selector, want))
	}
	search := func(id string) {
		page.evaluate(fmt.Sprintf(`{ const e = document.querySelector(".jobs input"); e.value = %q; e.dispatchEvent(new Event("input")); "" }`, id))
	}
	const counts = "all 15,scheduled 0,accepted 0,running 0,done 13,failed 1,timed out 0,cancelled 1"
	texts("[aria-pressed]", counts)
	page.waitForText(".jobs", "10 of 15 jobs")
	search(" LARG")
	texts(".link", "large")
	search("<b>&state=done")
	page.waitForText(".jobs", "No job matches")
	search("")
	page.click("[aria-pressed]", "cancelled")
	texts(".link", "slow")
	texts("[aria-pressed]", counts)
	page.click("[aria-pressed]", "all")
	page.click("button", "Older")
	texts(".link", "new-1,new-0,bad,large,slow")
	page.click("button", "Newer")
	page.click("button", "Show more")
	page.waitForText(".jobs", "15 of 15 jobs")

	c.expect("POST /v1/pipelines/p/jobs/batch", `{"jobs":[{"id":"a","doc":1,"delay":"1h"},{"id":"b","doc":1,"delay":"1h"}]}`, 200, "scheduled")
	page.click("[aria-pressed]", "scheduled")
	page.click("[aria-label='Run a']", "Run")
	texts(".link", "b")
	page.evaluate(`window.confirm = () => true; ""`)
	page.click("button", "Cancel all of p")
	page.waitForText(".said", "1 of 1 job cancelled")
	page.click("[aria-pressed]", "all")
}

// TestPageRunsASchedule checks that the page shows a schedule, can start a run, and shows the run's outcome.
func TestPageRunsASchedule(t *testing.T) {
	tier.In(t, tier.E2E)
	tc := newTestCluster(t, `
pipeline: p
graph: accept -> answer
roles:
  accept: {tap: {jobs: {schedule: '0 3 29 2 *', zone: Europe/Berlin}}}
  answer: {sink: result}
`, "n=accept answer")
	node, addr := tc.nodes[0], servertest.FreeAddr()
	node.flags = []string{"--http", addr}
	node.start()
	tc.awaitStatus("a reader", func(st api.Status) bool { return jobReaderNode(st) != "" })
	page := openPage(t, "http://"+addr)
	page.waitForText(".schedule", "0 3 29 2 * Europe/Berlin")
	page.waitForText(".schedule", "Next run 20")
	page.useToken(node.runWeir("token", "create", "test", "--can", "submit"))
	page.click("button", "Run now")
	page.waitForText(".schedule tr", "done\ttriggered")
	page.waitForText(".schedule", "Last success")
	page.checkAccessibility()
}

// laggingPipeline has a tap that takes minutes to read its file.
const laggingPipeline = `
pipeline: four
graph: in -> work -> out
roles:
  in:   {tap: {file: %q}, records: line}
  work: {exec: [cat], mode: line, nodes: 4, rate: 400/s}
  out:  {sink: {file: out.txt}}
`

// TestPage checks that the page shows the graph, totals and lag of a running cluster, that it is accessible, and that
// it reports the death of the leader.
func TestPage(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	parallelWithNodes(t, nodesOfUp)
	input := filepath.Join(t.TempDir(), "<img src=x>.txt")
	if err := os.WriteFile(input, []byte(strings.Repeat("fifteen letters\n", 1<<18)), 0o600); err != nil {
		t.Fatal(err)
	}
	r, _ := startUpRun(t, fmt.Sprintf(laggingPipeline, input))
	st := r.awaitStatus("a leader other than the first node", func(st api.Status) bool {
		return isDelivering(st) && st.Leader != "" && st.Leader != "in-1" && len(st.Voters) == 3
	})
	page := openPage(t, r.addr)
	page.waitUntil(`[...document.querySelectorAll(".role b")].map((b) => b.innerText).join() === "in,work,out"`)
	page.waitUntil(`[...document.querySelectorAll(".rate")].filter((e) => parseInt(e.innerText) > 100).length === 2`)
	page.waitUntil(`/^Read\s+[1-9][\d,]* records\s+[\d.]+ [KM]iB\s+Written\s+[1-9][\d,]* records\s+[\d.]+ KiB/.test(document.querySelector(".totals").innerText)`)
	page.waitUntil(`/Calls of work\s+[1-9][\d,]*\s+\d+ repeated, 0 remembered/.test(document.querySelector(".totals").innerText)`)
	page.waitForText(".lags", "% done with 4 MiB")
	page.waitUntil(`document.querySelector(".lags progress") && !document.querySelector("header .behind")`)
	page.click(".role", "in")
	page.waitForText("[aria-label=Partitions]", "<img src=x>.txt")

	page.checkAccessibility()

	killed := time.Now()
	for _, n := range st.Nodes {
		if n.Leader {
			if err := syscall.Kill(n.PID, syscall.SIGKILL); err != nil {
				t.Fatal(err)
			}
		}
	}
	page.waitUntil(`document.querySelector("tr.suspect, tr.dead")?.innerText.startsWith("` + st.Leader + `")`)
	tier.AtMost(t, "a killed leader is on the page after", time.Since(killed), 10*time.Second)
	page.waitForText(".banner", "Node "+st.Leader+" is dead.")
	page.waitUntil(`/ leads,/.test(document.querySelector(".top").innerText) && !document.querySelector(".top").innerText.includes("` + st.Leader + `")`)
}

// TestPageReconnectsAfterRestart checks that an open page recovers by itself when its node restarts.
func TestPageReconnectsAfterRestart(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelWithNodes(t, 1)
	dir, addr := t.TempDir(), servertest.FreeAddr()
	if err := os.WriteFile(filepath.Join(dir, "p.yaml"), []byte("pipeline: p\ngraph: in -> out\n"+
		"roles: {in: {tap: {generate: {rate: 50, size: 10}}, records: line}, out: {sink: {discard: true}}}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	env := append(os.Environ(), "XDG_RUNTIME_DIR="+clitest.ShortTempDir(t))
	start := func() (end func()) {
		node := exec.Command("weir", "start", "--file", "p.yaml", "--role", "in", "--role", "out", "--listen", "127.0.0.1:0", "--http", addr)
		node.Dir, node.Env = dir, env
		if err := node.Start(); err != nil {
			t.Fatal(err)
		}
		return func() {
			_ = node.Process.Kill() // The process may have exited already.
			_ = node.Wait()
		}
	}
	end := start()
	defer func() { end() }()
	(&upRun{t: t, addr: "http://" + addr}).awaitStatus("the pipeline runs", isDelivering)
	page := openPage(t, "http://"+addr)
	const flows = `parseInt(document.querySelector(".rate")?.innerText) > 10 && !document.querySelector(".banner")`
	page.waitUntil(flows)
	end()
	page.waitUntil(`document.querySelector(".banner")?.innerText.startsWith("This node does not respond")`)
	end = start()
	page.waitUntil(flows)
}
