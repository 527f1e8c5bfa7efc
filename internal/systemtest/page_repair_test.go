//go:build browser

// These tests use the page as an operator does who repairs a failure.

package systemtest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/node/api"
)

// startPageNode starts a cluster of one node, which runs the roles of the pipeline p. It returns the node and the
// address of its page.
func startPageNode(t *testing.T, pipeline, roles string, files map[string]string) (*testNode, string) {
	tc := newTestCluster(t, "pipeline: p\n"+pipeline, "n="+roles)
	for name, text := range files {
		tc.writeFile(name, text)
	}
	node, addr := tc.nodes[0], servertest.FreeAddr()
	node.flags = []string{"--http", addr}
	node.start()
	tc.awaitStatus("the pipeline", func(st api.Status) bool { return len(st.Pipelines) == 1 && len(st.Roles) > 1 })
	return node, "http://" + addr
}

// putBadLines puts lines into the pipeline p, and waits until they are dead letters.
func (n *testNode) putBadLines(lines ...string) {
	n.cluster.t.Helper()
	put := exec.Command("weir", "put", "p", "--addr", "unix:"+n.socket())
	put.Stdin = strings.NewReader(strings.Join(lines, "\n") + "\n")
	if out, _ := put.CombinedOutput(); put.ProcessState.ExitCode() != 65 {
		n.cluster.t.Fatalf("weir put ended with %v, want exit code 65: %s", put.ProcessState, out)
	}
}

// startRejectingPipeline runs an endpoint that rejects each record with the text of its field "error", until isFixed is set.
func startRejectingPipeline(t *testing.T) (node *testNode, url string, isFixed *atomic.Bool) {
	isFixed = new(atomic.Bool)
	endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var record struct{ Error string }
		_ = json.NewDecoder(r.Body).Decode(&record)
		if !isFixed.Load() {
			w.WriteHeader(http.StatusUnprocessableEntity)
		}
		fmt.Fprintf(w, `{"error": %q}`, record.Error)
	}))
	t.Cleanup(endpoint.Close)
	node, url = startPageNode(t, fmt.Sprintf(`
graph: in -> call -> out
roles:
  in:   {tap: put, records: line}
  call: {http: %q, attempts: 1}
  out:  {sink: discard}
`, endpoint.URL), "call out", nil)
	return node, url, isFixed
}

// press operates the first element that matches selector with the keyboard.
func (b browserTab) press(selector string) {
	b.t.Helper()
	b.waitUntil(fmt.Sprintf(`(document.querySelector(%q)?.focus(), document.activeElement.matches(%[1]q))`, selector))
	b.do(chromedp.KeyEvent(kb.Enter))
}

// waitForResult waits until the result of an action contains text, and checks that it is within the window.
func (b browserTab) waitForResult(text string) {
	b.t.Helper()
	b.waitUntil(fmt.Sprintf(`[...document.querySelectorAll(".said p")].some((e) =>
		e.innerText.includes(%q) && e.getBoundingClientRect().top >= 0 && e.getBoundingClientRect().bottom <= innerHeight)`, text))
}

func (b browserTab) waitForCount(selector string, want int) {
	b.t.Helper()
	b.waitUntil(fmt.Sprintf(`document.querySelectorAll(%q).length === %d`, selector, want))
}

// waitForButtons waits until the page offers exactly these actions, in the order of their first appearance.
func (b browserTab) waitForButtons(want string) {
	b.t.Helper()
	b.waitUntil(fmt.Sprintf(`[...new Set([...document.querySelectorAll("main button:not(.role, .link), main summary")].map((e) => e.innerText))].join() === %q`, want))
}

// TestPageRepairsDeadLetters checks that a token for one pipeline can read, replay and drop its dead letters.
func TestPageRepairsDeadLetters(t *testing.T) {
	tier.In(t, tier.E2E)
	node, url, isFixed := startRejectingPipeline(t)
	longRecord := `{"error":"<b>too long</b>","text":"` + strings.Repeat("word ", 200) + `the end"}`
	node.putBadLines(`{"error":"no such user: https://shop.example/`+strings.Repeat("long", 30)+`"}`,
		`{"error":"price is negative"}`, longRecord)
	var list api.Letters
	if err := json.Unmarshal([]byte(node.runWeir("dead", "list", "--json")), &list); err != nil || len(list.Letters) != 3 {
		t.Fatalf("want 3 dead letters, got %+v: %v", list, err)
	}
	page := openPage(t, url)
	page.useToken(node.runWeir("token", "create", "reader", "--can", "read"))
	page.click(".role", "call")
	page.waitForCount(".letter", 3)
	page.waitForButtons("Close,Log,Records to out")
	page.click("button", "Remove token")
	page.useToken(node.runWeir("token", "create", "owner", "--can", "admin", "--for", "p"))
	page.waitForButtons("Pause,Pause role,Close,Replay all,Drop all,Replay,Drop,Records to out")

	for _, letter := range list.Letters {
		ownError := strings.Split(letter.Excerpt, `"`)[3]
		page.waitUntil(fmt.Sprintf(`[...document.querySelectorAll(".letter")].some((e) => e.innerText.startsWith(%q) &&
			e.querySelector(".failure").innerText.includes(%q) && e.querySelector(".record").innerText.startsWith(%q))`,
			letter.ID, ownError, letter.Excerpt))
	}
	page.click(".letter button", "Show all")
	page.waitForText(".record", longRecord)
	page.checkAccessibility()

	page.do(chromedp.EmulateViewport(390, 500))
	page.press("[aria-label^='Replay ']")
	page.waitForResult("1 of 1 dead letter replayed, 1 failed again")
	page.waitUntil(`scrollY > 0 && !document.querySelector(".said").innerText`)

	page.evaluate(`window.confirm = () => true; ""`)
	page.press("[aria-label^='Drop ']")
	page.waitForResult("1 dead letter dropped")
	page.waitForCount(".letter", 2)
	page.waitUntil(`document.activeElement.closest(".dead-letters") !== null`)

	isFixed.Store(true)
	page.click("button", "Replay all")
	page.waitForResult("2 of 2 dead letters replayed, 0 failed again")
	page.waitForCount(".said p", 1)
	page.waitForCount(".letter", 0)
	page.waitUntil(`document.activeElement.closest(".detail") !== null`)
}

// TestPageReachesAllDeadLetters checks that no limit of a list hides a dead letter, with more errors than the page shows at
// first, and more dead letters than it requests at once.
func TestPageReachesAllDeadLetters(t *testing.T) {
	tier.In(t, tier.E2E)
	node, url, _ := startRejectingPipeline(t)
	var distinct, alike []string
	for n := range 28 {
		distinct = append(distinct, fmt.Sprintf(`{"error":"user %d is unknown"}`, n))
	}
	for n := range 200 {
		alike = append(alike, fmt.Sprintf(`{"error":"no price","n":%d}`, n))
	}
	node.putBadLines(distinct...)
	node.putBadLines(alike...)
	page := openPage(t, url)
	page.useToken(node.runWeir("token", "create", "test", "--can", "admin"))
	page.click(".role", "call")
	page.waitForText(".letters", "200 dead letters with this error")
	page.click("button", "Show 197 more records")
	page.waitForCount(".letter", 200)
	page.click("button", "Older")
	page.click("button", "Show 18 more errors")
	page.waitForCount(".letter", 28)
	for n := range 28 {
		page.waitForText(".failure", fmt.Sprintf("user %d is unknown", n))
	}
	page.evaluate(`window.confirm = () => true; ""`)
	page.click("button", "Drop all")
	page.waitForResult("228 dead letters dropped")
}

// TestPageOverwritesARow checks that a replay keeps a row that may be newer, unless the operator forces it.
func TestPageOverwritesARow(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "sqlite3")
	node, url := startPageNode(t, `
graph: in -> work -> out; later -> out
roles:
  in:    {tap: put, records: line}
  later: {tap: {file: later.jsonl, follow: true}}
  work:  {sh: 'test -e fixed || exit 65; cat'}
  out:   {sink: {sqlite: {file: rows.db, table: t, columns: {id: json:id, v: json:v}, upsert: [id]}}}
`, "later work out", map[string]string{"later.jsonl": ""})
	tc := node.cluster
	node.putBadLines(`{"id":1,"v":"old"}`)
	tc.appendTo("later.jsonl", `{"id":1,"v":"new"}`)
	tc.awaitStatus("the new row", isDelivering)
	tc.writeFile("fixed", "")
	page := openPage(t, url)
	page.useToken(node.runWeir("token", "create", "test", "--can", "admin", "--for", "p"))
	page.click(".role", "work")
	page.click(".letter button", "Replay")
	page.waitForResult("1 failed again")
	page.click(".role", "out")
	page.evaluate(`window.confirm = () => true; ""`)
	page.click("button", "Overwrite row")
	page.waitForResult("1 of 1 dead letter replayed, 0 failed again")
	if got := tc.query("rows.db", "select v from t"); got != "old" {
		t.Errorf("the row has %q, want the replayed value", got)
	}
}

// failingFunction raises an exception with a long message until the file "fixed" exists.
const failingFunction = `import os
def check(doc):
    if not os.path.exists("fixed"):
        raise ValueError("cannot fetch " + doc["url"])
    return doc
`

// TestPageRetriesAJob checks that the page shows a job's traceback, and that its dead letters go when a retry succeeds.
func TestPageRetriesAJob(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "python3")
	node, url := startPageNode(t, `
graph: accept -> check -> answer
roles:
  accept: {tap: jobs}
  check:  {function: 'check.py:check', attempts: 1}
  answer: {sink: result}
`, "accept check answer", map[string]string{"check.py": failingFunction})
	node.runWeir("submit", "p", `{"url":"https://shop.example/`+strings.Repeat("long", 100)+`"}`, "--id", "one")
	page := openPage(t, url)
	page.useToken(node.runWeir("token", "create", "test", "--can", "submit", "--for", "p"))
	page.click(".link", "one")
	page.click(".role", "check")
	for _, place := range []string{".job", ".letter"} {
		page.waitForText(place+" .failure", "in check\n    raise ValueError(")
	}
	page.checkAccessibility()

	page.press("[aria-label='Retry one']")
	page.waitForCount(".letter", 2)
	node.request("GET", "/v1/jobs/one?wait=1m", "") // The job ends after its dead letter is stored.
	node.cluster.writeFile("fixed", "")
	page.press("[aria-label='Retry job one']")
	page.waitForText(".jobs td", "done")
	page.waitForCount(".letter, .role small", 0)
	page.waitUntil(`document.activeElement.closest(".detail") !== null`)
}

// TestPageInManyTabs checks that seven visible tabs with a log and a sample of records work together, although a browser
// has only six connections to a node, and that their panels continue after the node has restarted.
func TestPageInManyTabs(t *testing.T) {
	tier.In(t, tier.E2E)
	node, url := startPageNode(t, `
graph: in -> work -> out
roles:
  in:   {tap: {generate: {rate: 2, size: 10}}, records: line}
  work: {sh: 'echo "logs $(cat word)" >&2; echo "emits $(cat word)"'}
  out:  {sink: discard}
`, "in work out", map[string]string{"word": "before"})
	token := node.runWeir("token", "create", "test", "--can", "read")
	tabs := []browserTab{openPage(t, url)}
	for len(tabs) < 7 {
		tabs = append(tabs, tabs[0].openTab(url))
	}
	for _, tab := range tabs {
		tab.useToken(token)
		tab.click(".role", "work")
		tab.click("summary", "Log")
		tab.click("summary", "Records to out")
	}
	waitForPanels := func(word string) {
		node.cluster.writeFile("word", word)
		for _, tab := range tabs {
			tab.waitForText("[aria-label=Log]", "logs "+word)
			tab.waitForText("[aria-label='Records to out']", "emits "+word)
			tab.waitForCount(".banner, details .bad", 0)
		}
	}
	waitForPanels("together")

	node.cluster.kill(node)
	tabs[0].waitForText("details", "Reconnecting")
	tabs[0].waitForText(".banner", "This node does not respond")
	tabs[0].waitUntil(`!/leads|leader/.test(document.querySelector(".top").innerText + document.querySelector("[aria-label=Nodes]").innerText)`)
	node.cluster.writeFile("word", "after")
	node.start()
	waitForPanels("after")
}
