//go:build browser

package systemtest

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"

	"weir/internal/tier"
	"weir/node/api"
)

// TestPageOfSimulation checks that the HTML page of a simulated run loads no resources, zooms all rows together, and
// shows a violation's record as plain text.
func TestPageOfSimulation(t *testing.T) {
	tier.In(t, tier.E2E)
	dir := t.TempDir()
	writer := exec.Command("go", "run", "./sim/internal/simpage/testdata/pages", dir, hostileMarkup)
	writer.Dir, writer.Stderr = repoRoot, t.Output()
	summary, err := writer.Output()
	if err != nil {
		t.Fatal(err)
	}
	var (
		leaderChanges, elections int
		secondLeader             string
		acked                    uint64
	)
	if _, err := fmt.Sscan(string(summary), &leaderChanges, &elections, &secondLeader, &acked); err != nil {
		t.Fatalf("the summary %q: %v", summary, err)
	}
	urlOf := func(name string) string { return "file://" + filepath.Join(dir, name+".html") }
	page := openPage(t, urlOf("held"))
	expectCount := func(selector string, want int) {
		t.Helper()
		page.waitUntil(fmt.Sprintf(`document.querySelectorAll(%q).length === %d`, selector, want))
	}
	page.waitForText(".verdict", "held")
	page.waitForText(".headline", "All guarantees held")
	page.waitForText(".faults .span", "kill leader")
	page.waitForText(".faults .harmless", "skipped cut all -> rest")
	page.waitForText(".faults h3", "1 fault")
	page.waitForText(".leaders h3", api.Plural(leaderChanges, "change")+" of leader")
	expectCount(".leaders .span", elections)
	page.waitForText(".leaders .span", secondLeader)
	page.waitForText(".properties", api.Count(acked)+" acks")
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

	page.do(chromedp.Navigate(urlOf("violated")))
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

	page.do(chromedp.Navigate(urlOf("abandoned")))
	page.waitForText(".headline", "10 records read, 0 lost; 3 not acked: in flight when a tap restarted")
	page.waitForText(".unacked", "3 not acked: in flight when a tap restarted")

	page.do(chromedp.Navigate(urlOf("allowed")))
	page.waitForText(".verdict", "allowed")
	page.waitForText(".banner", "3 lines lost: role in reads stdin")
	page.waitForText(".banner code", hostileMarkup)
}

const hostileMarkup = `</script></title><!--<img src=x>`
