//go:build browser

package cli

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"

	"weir/internal/simmodel"
	"weir/internal/tier"
	"weir/sim"
)

// The page of a run loads nothing, zooms all rows together, and shows a violation's record as text.
func TestPageOfSimulation(t *testing.T) {
	tier.In(t, tier.E2E)
	urlOf := func(res *sim.Result) string {
		path := filepath.Join(t.TempDir(), "run.html")
		reportOf(t, simConfig{HTML: path}, res)
		return "file://" + path
	}
	s, err := sim.ParseScenario("short", "nodes 6\nrate 100\nlength 10s\nat 5s kill leader for 2s\n", sim.Shape{})
	if err != nil {
		t.Fatal(err)
	}
	res := sim.Run(sim.Config{Scenario: s, Seed: 7})
	page := open(t, urlOf(res))
	counts := func(selector string, want int) {
		t.Helper()
		page.until(fmt.Sprintf(`document.querySelectorAll(%q).length === %d`, selector, want))
	}
	page.shows(".verdict", "held")
	page.shows(".headline", "All guarantees held")
	page.shows(".faults .span", "kill leader")
	page.shows(".leaders .span", res.Timeline.Elections[1].Leader)
	page.shows(".properties", count(res.Acked)+" acks")
	counts(".chart path", 4)
	counts(".lane", 6)
	counts(".lane [title='killed: 5 s to 7 s']", 1)
	page.accessible()

	// A drag near the start of the axis leaves the fault out of view.
	var x, y float64
	if _, err := fmt.Sscan(page.text(`{ const b = document.querySelector(".scale").getBoundingClientRect(); b.x + " " + b.y }`), &x, &y); err != nil {
		t.Fatal(err)
	}
	page.do(chromedp.MouseEvent(chromedp.MousePressed, x+10, y+40, chromedp.ButtonLeft, chromedp.ClickCount(1)),
		chromedp.MouseEvent(chromedp.MouseReleased, x+100, y+40, chromedp.ButtonLeft, chromedp.ClickCount(1)))
	counts(".faults .span, .lane .down", 0)
	page.click("button", "Whole run")
	counts(".faults .span, .lane .down", 2)

	page.do(chromedp.Navigate(urlOf(violatedRun(1))))
	page.shows("h1", markup)
	page.shows(".violation .record", markup)
	page.shows(".violation .guarantee", "a merge gets all parts")
	page.shows(".violation td", markup)
	page.shows(".properties .failed", "1 violation")
	counts("img", 0)
	counts(".path circle", 2)
	page.click("button", "Show on the timeline")
	page.shows(".range", "0.9 s to 2.1 s")
	counts(".lane:not(.thin)", 7) // every fiftieth, and the node of the violation
	page.click("button", "Expand all")
	counts(".lane:not(.thin)", 300)
	page.until(`performance.getEntriesByType("resource").length === 0`)

	finding := simmodel.Finding{Counts: simmodel.Counts{Lost: 3}, Text: "role in reads stdin", Example: markup, Remedy: "read a file"}
	page.do(chromedp.Navigate(urlOf(&sim.Result{Outcome: &simmodel.Outcome{Findings: []simmodel.Finding{finding}}})))
	page.shows(".verdict", "allowed")
	page.shows(".banner", "3 lines lost: role in reads stdin")
	page.shows(".banner code", markup)
}
