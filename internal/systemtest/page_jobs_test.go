//go:build browser

package systemtest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"weir/internal/tier"
)

// openJobsPage opens the page of a pipeline whose jobs never end, with a token.
func openJobsPage(t *testing.T) (*testNode, browserTab) {
	node, url := startPageNode(t, `
graph: accept -> work -> answer
roles:
  accept: {tap: jobs}
  work:   {sh: 'sleep 600', procs: 1, deadline: 20m}
  answer: {sink: result}
`, "accept work answer", nil)
	page := openPage(t, url)
	page.useToken(node.runWeir("token", "create", "test", "--can", "admin"))
	return node, page
}

// centerOf scrolls to the first element that matches selector, and returns its position in the window.
func (b browserTab) centerOf(selector string) (x, y float64) {
	b.t.Helper()
	b.waitUntil(fmt.Sprintf(`document.querySelector(%q) !== null`, selector))
	position := b.evaluate(fmt.Sprintf(`{
		const e = document.querySelector(%q);
		e.scrollIntoView({ block: "nearest", inline: "end" });
		const box = e.getBoundingClientRect();
		(box.x + box.width / 2) + " " + (box.y + box.height / 2);
	}`, selector))
	if _, err := fmt.Sscan(position, &x, &y); err != nil {
		b.t.Fatal(err)
	}
	return x, y
}

// TestPageHoldsJobsStill checks that new jobs do not move the list under the pointer, the focus or an open job.
func TestPageHoldsJobsStill(t *testing.T) {
	tier.In(t, tier.E2E)
	node, page := openJobsPage(t)
	page.do(chromedp.EmulateViewport(1280, 1600))
	submitted := 0
	submit := func() (id string) {
		submitted++
		id = fmt.Sprint("job-", submitted)
		node.runWeir("submit", "p", "{}", "--id", id)
		page.waitForText("[aria-pressed]", fmt.Sprint("all ", submitted))
		return id
	}
	expectFirst := func(id string) {
		t.Helper()
		page.waitUntil(fmt.Sprintf(`document.querySelector(".jobs .link")?.innerText === %q`, id))
	}
	expectFirst(submit())

	x, y := page.centerOf("[aria-label='Cancel job-1']")
	page.do(chromedp.MouseEvent(chromedp.MouseMoved, x, y))
	submit()
	node.runWeir("pause", "p") // adds a paragraph above the list
	page.waitForText(".why", "it is paused")
	page.do(chromedp.MouseClickXY(x, y))
	page.waitForResult("Cancel job-1")

	page.do(chromedp.MouseEvent(chromedp.MouseMoved, 0, 0)) // The focus is still in the list.
	submit()
	expectFirst("job-1")

	page.click(".link", "job-1")
	page.evaluate(`document.activeElement.blur(); ""`)
	newest := submit()
	expectFirst("job-1")
	page.click(".link", "job-1")
	expectFirst(newest)
}

// TestPageShowsAJobOnAPhone checks that a job's ID and state stay in view when its buttons are scrolled into view.
func TestPageShowsAJobOnAPhone(t *testing.T) {
	tier.In(t, tier.E2E)
	node, page := openJobsPage(t)
	page.do(chromedp.EmulateViewport(360, 800))
	node.runWeir("submit", "p", "{}", "--id", strings.Repeat("0123456789", 4), "--delay", "1h")
	page.centerOf(".jobs .act button:last-child")
	page.waitUntil(`[...document.querySelectorAll(".jobs td :is(button, .state)")].filter((e) => {
		const box = e.getBoundingClientRect();
		return [box.left + 3, box.right - 3].every((x) => e.contains(document.elementFromPoint(x, box.y + box.height / 2)));
	}).length === 4`) // the ID, the state, Run and Cancel
}
