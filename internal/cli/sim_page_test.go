//go:build browser

package cli

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"weir/internal/tier"
	"weir/node/api"
	"weir/sim"
	"weir/sim/internal/check"
	"weir/sim/internal/simmodel"
	"weir/sim/internal/simpage"
	"weir/sim/internal/timeline"
	"weir/topology"
)

// TestPageOfSimulation checks that the HTML page of a simulated run loads no resources, zooms all rows together, and
// shows a violation's record as plain text.
func TestPageOfSimulation(t *testing.T) {
	tier.In(t, tier.E2E)
	urlOf := func(res *sim.Result) string {
		path := filepath.Join(t.TempDir(), "run.html")
		var html bytes.Buffer
		if err := simpage.Write(&html, simpage.Run{Scenario: hostileMarkup, About: hostileMarkup, Result: res}); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, html.Bytes(), 0o600); err != nil {
			t.Fatal(err)
		}
		return "file://" + path
	}
	s, err := sim.ParseScenario("short", "nodes 6\nrate 100\nlength 10s\nat 5s kill leader for 2s\nat 6s cut all -> rest for 1s\n", sim.Shape{})
	if err != nil {
		t.Fatal(err)
	}
	res := sim.Run(sim.Config{Scenario: s, Seed: 7})
	page := openPage(t, urlOf(res))
	expectCount := func(selector string, want int) {
		t.Helper()
		page.waitUntil(fmt.Sprintf(`document.querySelectorAll(%q).length === %d`, selector, want))
	}
	page.waitForText(".verdict", "held")
	page.waitForText(".headline", "All guarantees held")
	page.waitForText(".faults .span", "kill leader")
	page.waitForText(".faults .harmless", "skipped cut all -> rest")
	page.waitForText(".faults h3", "1 fault")
	page.waitForText(".leaders h3", api.Plural(res.LeaderChanges, "change")+" of leader")
	expectCount(".leaders .span", len(res.Timeline.Elections))
	page.waitForText(".leaders .span", res.Timeline.Elections[1].Leader)
	page.waitForText(".properties", formatCount(res.Acked)+" acks")
	expectCount(".chart path", 4)
	expectCount(".lane", 6)
	expectCount(".lane [title='killed: 5 s to 7 s']", 1)
	page.checkAccessibility()

	// Zooming in by dragging near the start of the axis moves the fault out of view.
	var x, y float64
	if _, err := fmt.Sscan(page.evaluate(`{ const b = document.querySelector(".scale").getBoundingClientRect(); b.x + " " + b.y }`), &x, &y); err != nil {
		t.Fatal(err)
	}
	page.do(chromedp.MouseEvent(chromedp.MousePressed, x+10, y+40, chromedp.ButtonLeft, chromedp.ClickCount(1)),
		chromedp.MouseEvent(chromedp.MouseReleased, x+100, y+40, chromedp.ButtonLeft, chromedp.ClickCount(1)))
	expectCount(".faults .span, .lane .down", 0)
	page.click("button", "Whole run")
	expectCount(".faults .span, .lane .down", 3)

	page.do(chromedp.Navigate(urlOf(newViolatedRun(1))))
	page.waitForText("h1", hostileMarkup)
	page.waitForText(".violation .record", hostileMarkup)
	page.waitForText(".violation .guarantee", "a merge gets all parts")
	page.waitForText(".violation td", hostileMarkup)
	page.waitForText(".properties .failed", "1 violation")
	expectCount("img", 0)
	expectCount(".path circle", 2)
	page.click("button", "Show on the timeline")
	page.waitForText(".range", "0.9 s to 2.1 s")
	expectCount(".lane:not(.thin)", 7) // every fiftieth node, plus the node of the violation
	page.click("button", "Expand all")
	expectCount(".lane:not(.thin)", 300)
	page.waitUntil(`performance.getEntriesByType("resource").length === 0`)

	page.do(chromedp.Navigate(urlOf(&sim.Result{Tally: check.Tally{Read: 10, Acked: 7, Abandoned: 3}})))
	page.waitForText(".unacked", "3 not acked: in flight when a tap restarted")

	finding := simmodel.Finding{Counts: simmodel.Counts{Lost: 3}, Text: "role in reads stdin", Example: hostileMarkup, Remedy: "read a file"}
	page.do(chromedp.Navigate(urlOf(&sim.Result{Outcome: &simmodel.Outcome{Findings: []simmodel.Finding{finding}}})))
	page.waitForText(".verdict", "allowed")
	page.waitForText(".banner", "3 lines lost: role in reads stdin")
	page.waitForText(".banner code", hostileMarkup)
}

const hostileMarkup = `</script></title><!--<img src=x>`

// newViolatedRun returns a run of 300 nodes with a violation at a merge. The offending record contains HTML markup.
func newViolatedRun(seed uint64) *sim.Result {
	h := new(check.History)
	for n := range 300 {
		h.Add(check.Event{Kind: check.EventStarted, Node: topology.NodeID(fmt.Sprint("work-", n+1))})
	}
	h.Add(check.Event{At: time.Second, Kind: check.EventRead, Node: "work-1", Record: 7})
	h.Add(check.Event{At: 2 * time.Second, Kind: check.EventParts, Node: "work-200", Record: 7, Text: hostileMarkup})
	h.Add(check.Event{At: 8 * time.Second, Kind: check.EventOver})
	res := &sim.Result{Seed: seed, History: h, Timeline: timeline.Timeline{End: 8 * time.Second}}
	res.Violations, res.Properties = check.Verify(h, check.Expect{})
	return res
}
