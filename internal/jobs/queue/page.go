package queue

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"weir/consensus/state"
	"weir/node/api"
)

// place is where a job is in a list. It stays the same for an attempt, whatever its state.
type place struct {
	acceptedMS int64
	ticket     uint64
	number     uint64 // only of a job without a ticket
	pipeline   string
}

// compare orders places, the newest first.
func (a place) compare(b place) int {
	return cmp.Or(cmp.Compare(b.acceptedMS, a.acceptedMS), cmp.Compare(b.ticket, a.ticket), cmp.Compare(b.number, a.number),
		cmp.Compare(a.pipeline, b.pipeline))
}

// cursor is the end of a page.
type cursor struct {
	place
	listed uint32 // jobs of this page and earlier ones
}

const cursorFormat = "%d.%d.%d.%d.%s"

func (c cursor) String() string {
	return fmt.Sprintf(cursorFormat, c.listed, c.acceptedMS, c.ticket, c.number, c.pipeline)
}

// parseCursor reads a cursor. That of "" is before all jobs.
func parseCursor(text string) (c cursor, err error) {
	if text == "" {
		return cursor{place: place{acceptedMS: math.MaxInt64, ticket: math.MaxUint64}}, nil
	}
	_, err = fmt.Sscanf(text, cursorFormat, &c.listed, &c.acceptedMS, &c.ticket, &c.number, &c.pipeline)
	if err != nil || c.String() != text {
		return cursor{}, api.Invalid.Errorf("%.80q is no cursor: pass the one that the previous page gave", text)
	}
	return c, nil
}

// page collects the jobs of one page, and counts those of all pages.
type page struct {
	pick   api.PickJobs
	after  cursor
	exact  string // the ID that is searched for
	rows   []row  // may be more than the page has
	counts map[string]int
}

type row struct {
	place
	job   *state.Job
	steps []api.JobStep // the roles that work on it
}

func newPage(pick api.PickJobs) (*page, error) {
	after, err := parseCursor(pick.After)
	if err != nil {
		return nil, err
	}
	pick.Limit = min(max(cmp.Or(pick.Limit, jobsDefault), 1), jobsMax)
	return &page{pick: pick, after: after, exact: pick.ID[strings.LastIndex(pick.ID, "/")+1:], counts: make(map[string]int)}, nil
}

// pageOf lists the jobs that pick selects. Unless it searches, its cost does not depend on the length of the backlogs.
func pageOf(ctx context.Context, pipelines []state.Pipeline, running map[jobKey][]api.JobStep, pick api.PickJobs) (api.Jobs, error) {
	p, err := newPage(pick)
	if err != nil {
		return api.Jobs{}, err
	}
	for _, of := range pipelines {
		p.addNumbered(of, running)
		backlog := of.Jobs.Backlog
		if pick.ID == "" {
			p.addWaiting(of, state.JobAccepted, backlog.Ready())
			p.addWaiting(of, state.JobScheduled, backlog.Len()-backlog.Ready())
			continue
		}
		for _, in := range waitingStates {
			if ctx.Err() != nil {
				return api.Jobs{}, context.Cause(ctx)
			}
			p.searchWaiting(of, in)
		}
	}
	return p.list(), nil
}

// addNumbered adds the jobs outside the backlog.
func (p *page) addNumbered(of state.Pipeline, running map[jobKey][]api.JobStep) {
	matches := matcher(of.Name, p.pick.ID)
	for _, job := range of.Jobs.All() {
		if !matches(job.ID) {
			continue
		}
		r := row{place: p.placeOf(of.Name, job), job: job}
		in := string(job.State)
		if steps := running[jobKey{of.Name, job.ID}]; steps != nil && !job.Ended() {
			in, r.steps = api.JobRunning, steps
		}
		p.counts[in]++
		if p.shows(in) && r.compare(p.after.place) > 0 {
			p.rows = append(p.rows, r)
		}
	}
}

// addWaiting adds the jobs of a backlog that are in one state. It takes one more than the limit, which shows that a page follows.
func (p *page) addWaiting(of state.Pipeline, in state.JobState, count int) {
	if count == 0 {
		return
	}
	p.counts[string(in)] += count
	if !p.shows(string(in)) {
		return
	}
	enough := len(p.rows) + p.pick.Limit + 1
	for job := range of.Jobs.Backlog.NewestIn(in, p.after.acceptedMS, p.after.ticket) {
		p.take(of.Name, job)
		if len(p.rows) == enough {
			return
		}
	}
}

// searchWaiting is addWaiting for a search, which reads every ID.
func (p *page) searchWaiting(of state.Pipeline, in state.JobState) {
	matches := matcher(of.Name, p.pick.ID)
	enough := len(p.rows) + p.pick.Limit + 1
	for job := range of.Jobs.Backlog.NewestIn(in, math.MaxInt64, math.MaxUint64) {
		if !matches(job.ID) {
			continue
		}
		p.counts[string(in)]++
		if p.shows(string(in)) && (len(p.rows) < enough || job.ID == p.exact) {
			p.take(of.Name, job)
		}
	}
}

// take adds a waiting job, unless an earlier page had it.
func (p *page) take(pipeline string, job state.Job) {
	if at := p.placeOf(pipeline, &job); at.compare(p.after.place) > 0 {
		p.rows = append(p.rows, row{place: at, job: new(job)})
	}
}

func (p *page) shows(state string) bool { return p.pick.State == "" || p.pick.State == state }

func (p *page) placeOf(pipeline string, job *state.Job) place {
	at := place{acceptedMS: job.AcceptedMS, ticket: job.Ticket, pipeline: pipeline}
	if job.Ticket == 0 {
		at.number = job.Number
	}
	if job.ID == p.exact {
		at.acceptedMS = math.MaxInt64 // job-1 must not hide behind job-10 to job-1999
	}
	return at
}

func (p *page) sorted() []row {
	slices.SortFunc(p.rows, func(a, b row) int { return a.compare(b.place) })
	return p.rows
}

func (p *page) list() api.Jobs {
	n := min(len(p.rows), p.pick.Limit)
	list := api.Jobs{Jobs: make([]api.Job, n), Counts: p.counts}
	for i, r := range p.sorted()[:n] {
		list.Jobs[i] = withRunning(jobOf(r.pipeline, r.job, false), r.steps)
	}
	if n == len(p.rows) {
		return list
	}
	next := cursor{p.rows[n-1].place, p.after.listed + uint32(n)}
	total := 0
	for in, count := range p.counts {
		if p.shows(in) {
			total += count
		}
	}
	list.Next = next.String()
	list.More = max(total-int(next.listed), len(p.rows)-n)
	return list
}

// matcher returns a function that reports whether an ID contains a text, in any case. A text with a slash is looked for in PIPELINE/ID.
func matcher(pipeline, text string) func(id string) bool {
	text = strings.ToLower(text)
	if end, start, slash := strings.Cut(text, "/"); slash {
		fits := strings.HasSuffix(strings.ToLower(pipeline), end)
		return func(id string) bool { return fits && strings.HasPrefix(strings.ToLower(id), start) }
	}
	return func(id string) bool { return text == "" || strings.Contains(strings.ToLower(id), text) }
}
